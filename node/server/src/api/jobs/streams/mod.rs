//! Connects jobs to the streams of `--seeds-from` and `--changes-to`, on the leader of group 0. A second node that believes to lead
//! does no harm: a seed is added once, and changes are appended by a compare-and-set.

mod changes;
mod seeds;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{cluster::META, command::QueueState, timer};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

pub(super) use self::seeds::forget;
use crate::{
    api::{Api, history::HistoryService},
    health::problems::{STREAM, found_by},
    jobs::JobId,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection may fail before the operator is told. No election takes this long.
const MAX_UNREPORTED: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    Seeds,
    Changes,
}

/// One connection of a job with a stream.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Bridge {
    id: JobId,
    flow: Flow,
    job: String,
    key: Bytes,
}

/// The connections that fail, since when and why.
#[derive(Default)]
pub(in crate::api) struct Problems(Mutex<BTreeMap<Bridge, (Instant, v1::Problem)>>);

impl Problems {
    pub(in crate::api) fn list(&self) -> Vec<v1::Problem> {
        let failing = self.0.lock();
        failing
            .values()
            .filter(|(since, _)| since.elapsed() >= MAX_UNREPORTED)
            .map(|(_, it)| it.clone())
            .collect()
    }
}

/// Runs until the node stops.
pub(in crate::api) async fn run(api: Api) {
    let Some(meta) = api.node.group(META) else { return };
    let history = HistoryService::new(api.clone());
    let mut tasks = BTreeMap::new();
    let keep_up = async {
        loop {
            timer::next_tick(INTERVAL).await;
            let leads = meta.watch().borrow().leads;
            for group in api.node.queue_groups() {
                let wanted = if leads { wanted(&api, group).await } else { Some(Vec::new()) };
                let Some(wanted) = wanted else { continue };
                let stays = |bridge: &Bridge| bridge.id.0 != group || wanted.contains(bridge);
                tasks.retain(|bridge, _| stays(bridge));
                api.bridges.0.lock().retain(|bridge, _| stays(bridge));
                for bridge in wanted {
                    tasks.entry(bridge).or_insert_with_key(|bridge| {
                        AbortOnDropHandle::new(tokio::spawn(bridge.clone().run(api.clone(), history.clone())))
                    });
                }
            }
        }
    };
    api.jobs.stopping.run_until_cancelled(keep_up).await;
}

/// The connections of a group's jobs, unless the group is unavailable.
async fn wanted(api: &Api, group: u32) -> Option<Vec<Bridge>> {
    let mut wanted = Vec::new();
    for listed in api.jobs.poll_listing(group).await.ok()?.jobs() {
        let Some(settings) = api.jobs.settings(&listed.name, listed.id).await.ok()? else { continue };
        let seeds_from = settings.seeds_from.as_ref().filter(|_| listed.info.state != QueueState::Cancelled);
        for (flow, key) in [(Flow::Seeds, seeds_from), (Flow::Changes, settings.changes_to.as_ref())] {
            let Some(key) = key else { continue };
            wanted.push(Bridge {
                id: listed.id,
                flow,
                job: listed.name.to_string(),
                key: key.clone().into(),
            });
        }
    }
    Some(wanted)
}

impl Bridge {
    async fn run(self, api: Api, history: HistoryService) {
        loop {
            let Err(error) = match self.flow {
                Flow::Seeds => seeds::take(&api, &self).await,
                Flow::Changes => changes::deliver(&api, &history, &self).await,
            };
            let cause = format!("`{}`: {error:#}", String::from_utf8_lossy(&self.key));
            let problem = found_by(api.node.number(), STREAM, &self.job, cause);
            api.bridges.0.lock().entry(self.clone()).or_insert((Instant::now(), v1::Problem::default())).1 =
                problem;
            sleep(INTERVAL).await;
        }
    }

    fn has_worked(&self, api: &Api) {
        api.bridges.0.lock().remove(self);
    }
}
