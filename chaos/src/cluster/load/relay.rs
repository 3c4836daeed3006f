//! A job whose few URLs each lead to one more, usually in another shard. So its shards are often all empty while a link is on
//! its way, and its budget must follow the links. It gets new seeds whenever it finishes.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use dolomedes_raft::command::{
    Command, Completion, Grant, MessageResult, NewMessage, Outcome, QueueConfig, QueueState, Reply,
    shards::{Action, owner, slot_of},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Shutdown, stuck};
use crate::{
    cluster::{client::Client, shards::Sharded, world::TIMEOUT},
    invariant::{Violation, violation},
};

const EXACT: &str = "14: budgets and termination are exact";
/// No other consumer has this number.
const WORKER: u64 = 500;
const LEASE_MS: u64 = 3_000;
const POLL: Duration = Duration::from_millis(300);
const CHECK_INTERVAL: Duration = Duration::from_millis(150);

/// The URL of a chain with `left` more behind it.
fn page(chain: u32, left: u32) -> NewMessage {
    let id = u64::from(chain) << 32 | u64::from(left);
    let key = format!("http://h{}.test", fastrand::Rng::with_seed(id).u8(..));
    let payload = id.to_be_bytes().to_vec().into();
    NewMessage { key: key.into(), priority: 0, delay_ms: 0, fingerprint: Some(id.into()), payload }
}

fn next_page(payload: &[u8]) -> Option<NewMessage> {
    let id = u64::from_be_bytes(payload.try_into().ok()?);
    Some(page((id >> 32) as u32, (id as u32).checked_sub(1)?))
}

/// As on a node, a claim reaches the log only if the queue is due and the claim would do something. So a wrong prediction stalls the job.
async fn claim_when_due(client: &mut Client, queue: u64, claim: &Command) -> Option<Reply> {
    loop {
        let is_idle = client.read(|state| {
            let sleeps = state.outlooks("")?.iter().any(|it| it.info.id == queue && it.due_ms != Some(0));
            Ok(sleeps || state.empty_claim(claim)?.is_some())
        });
        if is_idle.await != Some(true) {
            return client.submit_with_retries(claim).await;
        }
        sleep(POLL).await;
    }
}

/// Crawls the shard in the client's group.
async fn work(mut client: Client, job: Arc<Sharded>) -> Option<()> {
    let queue = *job.shards.get(&client.group)?;
    job.tell_shard(&mut client, Action::Seeded(())).await?;
    loop {
        let Reply::Attached(attached) = client.submit_with_retries(&Command::Attach { node: WORKER }).await?
        else {
            return None;
        };
        let consumer = attached.consumer;
        let claim =
            Command::Claim { queue, consumer, keys: 4, per_key: 2, more: Vec::new(), ttl_ms: LEASE_MS };
        while let Reply::Claimed(claimed) = claim_when_due(&mut client, queue, &claim).await? {
            for Grant { lease, messages, .. } in claimed.grants {
                let links = messages.iter().filter_map(|message| next_page(&message.payload)).collect();
                client.submit_with_retries(&Command::Put { queue, messages: links }).await?;
                let outcome = Outcome::Done { units: 1, bytes: 1 };
                let done = messages.iter().map(|it| MessageResult {
                    id: it.id,
                    attempt: it.attempt,
                    outcome: outcome.clone(),
                    sequence: 0,
                });
                let completions =
                    vec![Completion { lease, results: done.collect(), pace: None, release: true }];
                client
                    .submit_with_retries(&Command::Complete {
                        queue,
                        consumer,
                        completions,
                        released_upto: 0,
                    })
                    .await?;
            }
            sleep(POLL).await;
        }
    }
}

/// Runs the job until the workload stops. Whenever it says that it has ended, that must be true.
pub(super) async fn relay(mut client: Client, shutdown: Arc<Shutdown>) -> Result<(), Violation> {
    let (world, mut rng) = (client.world.clone(), client.rng.fork());
    let mut config = QueueConfig {
        max_attempts: 1,
        max_lost: u32::MAX,
        capacity: 1_000_000,
        key_delay_ms: 0,
        key_concurrency: 0,
        retention_ms: 0,
        unit_budget: rng.bool().then(|| rng.u64(1..12)),
        byte_budget: None,
        key_unit_budget: None,
        key_byte_budget: None,
        finishes: true,
        is_strict: false,
    };
    let job = Arc::new(Sharded::create(&mut client, "job/relay", &config).await?);
    let (groups, mut workers) = (world.layout.crawl_groups(), JoinSet::new());
    for &group in groups {
        workers.spawn(work(Client::new(&world, group), job.clone()));
    }
    let (mut chains, mut pages, mut deadline) = (0, 0, None);
    loop {
        for _ in 0..if config.unit_budget.is_some() { rng.u8(1..=6) } else { 1 } {
            let length = rng.u32(2..=6);
            let seed = page(chains, length - 1);
            let group = owner(groups, slot_of(&seed.key));
            let put = Command::Put {
                queue: job.shards.get(&group).copied().unwrap_or_default(),
                messages: vec![seed],
            };
            Client::new(&world, group).submit_with_retries(&put).await;
            (chains, pages) = (chains + 1, pages + u64::from(length));
        }
        job.reopen(&world).await;
        loop {
            sleep(CHECK_INTERVAL).await;
            let is_late = shutdown.stop.load(Relaxed)
                && Instant::now() > *deadline.get_or_insert(Instant::now() + TIMEOUT);
            let head = client.read(|state| state.queue(job.head.1)).await.flatten();
            if is_late {
                return Err(stuck(format!("the second job with shards did not finish: {head:?}")));
            }
            let Some(head) = head else { continue };
            let (counters, budget) = (head.counters, config.unit_budget.unwrap_or(u64::MAX));
            let broken = |promise| {
                violation(promise, format!("{pages} pages with a budget of {budget}, but {head:?}"))
            };
            match head.state {
                _ if counters.units > budget => return Err(broken(EXACT)),
                QueueState::Finished if counters.accepted != counters.done || counters.done != pages => {
                    return Err(broken("2: no URL is lost, or left at the end"));
                }
                QueueState::Finished => break,
                QueueState::BudgetReached if Some(counters.units) < head.config.unit_budget => {
                    return Err(broken(EXACT));
                }
                QueueState::BudgetReached => {
                    world.count("budgets that were used up", 1);
                    config.unit_budget = Some(budget + rng.u64(1..12));
                    let raise =
                        Command::ConfigureQueue { queue: head.id, config: config.clone(), spec: None };
                    client.submit_with_retries(&raise).await;
                }
                _ => {}
            }
        }
        world.count("ends of a job with shards", 1);
        if shutdown.stop.load(Relaxed) {
            return Ok(());
        }
    }
}
