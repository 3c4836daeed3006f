//! The AddSeeds call, as run by the leader of the job's group.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use anyhow::ensure;
use dolomedes_crawl::{
    config::resolve,
    crawl::{Frontier, Shared},
    seeds::{
        self,
        sites::{self, SiteHasher},
    },
};
use dolomedes_document::url::canonical;
use dolomedes_netproto::wire::v1;
use dolomedes_options::redact;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::{
        Command, NewMessage, PutStatus, QueueState, Reply,
        shards::{owner, slot_of},
        shortfalls::SetShortfall,
    },
    group::Group,
    machine::limits::{KEY_BYTES, PUT_MESSAGES},
};
use dolomedes_results::fault::shortfall::Kind;
use futures_util::future::join_all;
use tonic::Status;

use super::{JobService, cancelled, changes, create, shards};
use crate::{
    api::{failed, judge, unexpected},
    jobs::{
        JobId, Spec,
        frontiers::{reopen, settle},
    },
};

/// Seeds per call.
const MAX_SEEDS: usize = PUT_MESSAGES;
/// Bytes of messages per command.
const PUT_BYTES: usize = 256 << 10;
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn add(
    service: &JobService,
    group: Group,
    request: v1::AddSeedsRequest,
) -> Result<v1::AddSeedsReply, Status> {
    let node = &*service.0.node;
    let v1::AddSeedsRequest { name, seeds, definition, skipped_lines } = request;
    if seeds.len() > MAX_SEEDS {
        return Err(Status::invalid_argument(format!("send at most {MAX_SEEDS} seeds per call")));
    }
    let (mut created, mut wanted) = (false, None);
    if let Some(v1::JobDefinition { options, ca }) = definition {
        let request = v1::SubmitJobRequest { name: name.clone(), seeds: seeds.clone(), options, ca };
        let (spec, is_new) = create(service, &group, request).await?;
        (created, wanted) = (is_new, Some(spec));
    }
    let (info, spec) = changes::stored(&group, &name).await?;
    if wanted.is_some_and(|wanted| wanted.options != spec.options || wanted.ca != spec.ca) {
        return Err(Status::already_exists(format!(
            "job `{name}` exists with other options; repeat its options to add seeds to it, or choose another name"
        )));
    }
    if info.state == QueueState::Cancelled {
        return Err(cancelled(&name));
    }

    let total = seeds.len();
    let prepare = move || (messages(&spec, &seeds), new_sites(&spec, &seeds));
    let ((messages, rejected), new_sites) =
        tokio::task::spawn_blocking(prepare).await.map_err(|error| Status::internal(error.to_string()))?;
    let frontier = Frontier::Cluster(Shared {
        zone: Default::default(),
        node: service.0.node.clone(),
        group: group.number(),
        name: info.name.clone(),
        closing: Default::default(),
        shard: None,
        hosts: None,
        items: None,
    });
    if let Some(count) = skipped_lines {
        let shortfall = Kind::Seeds.at("", &format!("{count} lines of the seed file are not URLs"));
        let set = SetShortfall { queue: info.id, subject: 0.into(), shortfall, clear: count == 0 };
        node.submit(group.number(), Command::SetShortfall(set)).await.map_err(failed)?;
        if total == 0 {
            return Ok(v1::AddSeedsReply { created, ..Default::default() });
        }
    }
    tokio::time::timeout(service.0.node.extend(STORE_TIMEOUT), sites::store(&frontier, &name, new_sites))
        .await
        .map_err(|_| Status::unavailable("the cluster has no leader; try again"))?
        .map_err(|error| Status::unavailable(format!("{error:#}")))?;
    let added = match info.is_head() {
        true => put_in_shards(node, &group, &info.name, messages, created).await?,
        false => put(node, (group.number(), info.id), messages, created).await?,
    };
    Ok(v1::AddSeedsReply { created, added, known: (total - rejected.len()) as u64 - added, rejected })
}

/// Puts each seed straight into its shard, whose answer tells whether it is new.
async fn put_in_shards(
    node: &ClusterNode,
    group: &Group,
    queue: &str,
    messages: Vec<NewMessage>,
    created: bool,
) -> Result<u64, Status> {
    let ledger = async || Ok::<_, Status>(shards::head(group, queue).await?.unwrap_or_default().state);
    let mut head = ledger().await?;
    if head.ledger.iter().any(|entry| entry.summary.queue == 0) {
        settle(node, queue).await;
        head = ledger().await?;
    }
    let (groups, mut by_shard) = (head.groups(), BTreeMap::<u32, Vec<NewMessage>>::new());
    for message in messages {
        by_shard.entry(owner(&groups, slot_of(&message.key))).or_default().push(message);
    }
    let puts = by_shard.into_iter().map(|(group, messages)| {
        let id = head.ledger.iter().find(|entry| entry.group == group).map(|entry| entry.summary.queue);
        async move {
            let missing = || Status::unavailable(format!("shard {group} is not created yet; try again"));
            put(node, (group, id.filter(|id| *id > 0).ok_or_else(missing)?), messages, created).await
        }
    });
    let added = join_all(puts).await;
    reopen(node, queue).await.map_err(failed)?;
    added.into_iter().sum()
}

/// Returns how many seeds count as added.
async fn put(
    node: &ClusterNode,
    (group, queue): JobId,
    mut messages: Vec<NewMessage>,
    created: bool,
) -> Result<u64, Status> {
    let mut added = 0;
    while !messages.is_empty() {
        let batch = take_batch(&mut messages);
        let spans = dolomedes_crawl::observe::Enqueue::begin(&batch);
        let reply =
            judge(node.submit(group, Command::Put { queue, messages: batch }).await.map_err(failed)?)?;
        let Reply::Put(statuses) = reply else { return Err(unexpected(&reply)) };
        spans.end(&statuses);
        for status in statuses {
            match status {
                PutStatus::Accepted => added += 1,
                // Workers queue a new job's stored seeds too, and may be first.
                PutStatus::Duplicate => added += u64::from(created),
                PutStatus::Full => return Err(Status::resource_exhausted("the job's queue is full")),
                PutStatus::Invalid => return Err(Status::internal("the queue refused a validated seed")),
            }
        }
    }
    Ok(added)
}

/// Builds one message per distinct valid seed.
fn messages(spec: &Spec, urls: &[String]) -> (Vec<NewMessage>, Vec<v1::RejectedSeed>) {
    let (rules, renders) = (spec.canonical_rules(), Spec::renders_with(&spec.options));
    let stored: HashSet<&str> = spec.seeds.iter().map(String::as_str).collect();
    let retired = spec.retired();
    let build = |text: &str| {
        let url = resolve::seed(text)?;
        ensure!(
            !retired.covers_text(url.as_str()),
            "`{}`: its site was removed from the job; bring it back with `job update --seed`",
            redact::excerpt(text)
        );
        ensure!(
            !dolomedes_options::redact::has_credentials(&url) || stored.contains(url.as_str()),
            "`{}`: credentials cannot be added to an existing job; submit this seed as a new job",
            redact::excerpt(text)
        );
        let message = seeds::message(url, &rules, spec.hash_seed, renders)?;
        ensure!(message.key.len() <= KEY_BYTES, "`{}`: the host name is too long", redact::excerpt(text));
        Ok(message)
    };
    let (mut messages, mut rejected, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    for (text, index) in urls.iter().zip(0..) {
        match build(text) {
            Ok(message) => messages.extend(seen.insert(message.fingerprint).then_some(message)),
            Err(error) => rejected.push(v1::RejectedSeed { index, reason: format!("{error:#}") }),
        }
    }
    (messages, rejected)
}

/// The sites of those seeds that are not stored with the job.
fn new_sites(spec: &Spec, urls: &[String]) -> Vec<u64> {
    let options = &spec.options;
    let Some(hasher) = SiteHasher::new(options.scope.unwrap_or_default(), options.max_depth, spec.hash_seed)
    else {
        return Vec::new();
    };
    let rules = spec.canonical_rules();
    let site = |text: &String| {
        let seed = canonical::canonicalize(resolve::seed(text).ok()?, &rules).ok()?;
        Some(hasher.of_seed(&seed))
    };
    let stored: HashSet<u64> = spec.seeds.iter().filter_map(site).collect();
    urls.iter().filter_map(site).filter(|site| !stored.contains(site)).collect()
}

fn take_batch(messages: &mut Vec<NewMessage>) -> Vec<NewMessage> {
    let mut bytes = 0;
    let last = messages.iter().position(|message| {
        bytes += message.key.len() + message.payload.len();
        bytes >= PUT_BYTES
    });
    messages.drain(..last.map_or(messages.len(), |last| last + 1)).collect()
}
