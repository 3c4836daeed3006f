//! Detects elections and leader changes by polling each member's local view, which works even without a leader.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{Client, v1};
use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::rig::{Event, EventKind, Events};

/// How often each member is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a member may take to answer.
const DEADLINE: Duration = Duration::from_millis(100);
/// How often the member list is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The newest state of a group that any member has reported.
#[derive(Clone, Copy, Debug, Default)]
struct GroupView {
    term: u64,
    /// The last known leader.
    leader: u64,
    /// Whether that leader was elected in `term`.
    led: bool,
}

type Groups = Arc<Mutex<BTreeMap<u32, GroupView>>>;

/// Records elections and leader changes as events.
pub(super) async fn watch(client: Client, begun: Instant, events: Events) {
    let groups = Groups::default();
    let mut asking: BTreeMap<u64, (String, JoinHandle<()>)> = BTreeMap::new();
    loop {
        if let Ok(status) = client.status().await {
            asking.retain(|number, (address, asks)| {
                let is_there = status.nodes.iter().any(|node| node.id == *number && node.address == *address);
                if !is_there {
                    asks.abort();
                }
                is_there
            });
            for v1::Node { id, address, .. } in status.nodes {
                asking.entry(id).or_insert_with(|| {
                    let asks =
                        ask(client.clone(), (id, address.clone()), begun, groups.clone(), events.clone());
                    (address, tokio::spawn(asks))
                });
            }
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

/// Polls one member until aborted.
async fn ask(client: Client, (id, address): (u64, String), begun: Instant, groups: Groups, events: Events) {
    // A client fails over to other members, so replace it whenever this member does not answer.
    while let Ok(member) = client.with_other_members(std::slice::from_ref(&address)) {
        loop {
            match timeout(DEADLINE, member.status_seen_by_member()).await {
                Ok(Ok(status)) if status.answered_by == id => note(&status, begun, &groups, &events),
                _ => break,
            }
            sleep(POLL_INTERVAL).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn note(status: &v1::StatusReply, begun: Instant, groups: &Groups, events: &Events) {
    let at = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    let mut groups = groups.lock();
    let mut events = events.lock();
    for group in &status.groups {
        let news = groups.entry(group.group).or_default().merge(group);
        events.extend(news.into_iter().flatten().map(|(what, text)| Event { at, what, text }));
    }
}

impl GroupView {
    /// Merges one member's view and returns the resulting events.
    fn merge(&mut self, seen: &v1::Group) -> [Option<(EventKind, String)>; 2] {
        let v1::Group { group, term, leader, .. } = *seen;
        if self.term == 0 {
            *self = Self { term, leader, led: leader != 0 };
            return [None, None];
        }
        let newer = term > self.term;
        if newer {
            (self.term, self.led) = (term, false);
        }
        let elected = term == self.term && leader != 0 && !self.led;
        let another = elected && leader != self.leader;
        if elected {
            (self.leader, self.led) = (leader, true);
        }
        [
            newer.then(|| (EventKind::Election, format!("group {group} starts an election"))),
            another.then(|| (EventKind::Leader, format!("node {leader} leads group {group}"))),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_views_produce_no_events() {
        let mut known = GroupView::default();
        for (term, leader, news) in [
            (3, 1, [false, false]),
            (4, 0, [true, false]),
            // A member with a stale view.
            (3, 1, [false, false]),
            (4, 2, [false, true]),
            (4, 2, [false, false]),
            // The same node again.
            (5, 2, [true, false]),
            (6, 1, [true, true]),
        ] {
            let said = known.merge(&v1::Group { group: 0, term, leader, ..v1::Group::default() });
            assert_eq!(said.map(|said| said.is_some()), news, "term {term}, leader {leader}");
        }
    }
}
