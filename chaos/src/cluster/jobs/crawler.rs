//! Models one run of a job or shard on a node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_raft::{
    command::{
        Claimed, Command, Completion, Consumer, Grant, MessageResult, NewMessage, Outcome, QueueState, Reply,
        rounds::Recurring,
        shards::{Action, owner, slot_of, split_name},
    },
    machine::read::QueueInfo,
};
use dolomedes_server::jobs::job_of;
use tokio::time::{Instant, sleep};

use super::{Job, PAGES, Shared};
use crate::cluster::{client::Client, shards::local};

const LEASE_MS: u64 = 3_000;
const POLL_MS: u64 = 500;

fn page(number: u8) -> NewMessage {
    let payload = Recurring { payload: vec![number].into(), ..Recurring::default() }.to_payload();
    let key = format!("http://h{number}.test").into();
    NewMessage { key, priority: 0, delay_ms: 0, fingerprint: Some(number.into()), payload }
}

pub(super) struct Crawler {
    pub shared: Arc<Shared>,
    pub client: Client,
    pub node: u64,
    pub queue: QueueInfo,
    pub stop: Arc<AtomicBool>,
}

impl Crawler {
    /// Returns `None` if the node stops, or the outcome of a claim is unknown. The next run then attaches again.
    pub(super) async fn run(mut self) -> Option<()> {
        let shared = self.shared.clone();
        let (job, number) =
            shared.jobs.iter().zip(0..).find(|(job, _)| job.name == job_of(&self.queue.name))?;
        let attach = Command::Attach { node: self.node * 100 + number };
        let Reply::Attached(attached) = self.client.submit_with_retries(&attach).await? else { return None };
        self.seed(job).await?;
        let consumer = attached.consumer;
        let claim = Command::Claim {
            queue: self.queue.id,
            consumer,
            keys: 2,
            per_key: 1,
            more: Vec::new(),
            ttl_ms: LEASE_MS,
        };
        let mut is_poll = false;
        while !self.stop.load(Relaxed) {
            let claimed = self.claim(&claim, is_poll).await?;
            is_poll = claimed.grants.is_empty();
            for grant in claimed.grants {
                self.visit(job, consumer, grant).await?;
            }
            if claimed.state != QueueState::Running {
                break;
            }
            if is_poll {
                sleep(Duration::from_millis(claimed.next_due_ms.unwrap_or(POLL_MS).clamp(1, POLL_MS))).await;
            }
        }
        Some(())
    }

    async fn seed(&mut self, job: &Job) -> Option<()> {
        let seed = page(0);
        let has_seed =
            owner(self.shared.world.layout.crawl_groups(), slot_of(&seed.key)) == self.client.group;
        let put = Command::Put { queue: self.queue.id, messages: vec![seed] };
        let seeded = Action::Seeded(()).to_command(&self.queue.name, job.queue);
        let commands = match split_name(&self.queue.name) {
            None => vec![job.set_rounds(false), put],
            Some(_) if has_seed => vec![put, seeded],
            Some(_) => vec![seeded],
        };
        for command in commands {
            self.client.submit_with_retries(&command).await?;
        }
        Some(())
    }

    /// A claim that follows an empty one first asks the local replica.
    async fn claim(&mut self, claim: &Command, is_poll: bool) -> Option<Claimed> {
        let world = &self.shared.world;
        if is_poll
            && world.group(self.node, self.client.group)?.0.fresh_index().is_some()
            && let Some(Some(claimed)) =
                local(world, self.node, self.client.group, |state| state.empty_claim(claim))
        {
            world.count("local claims", 1);
            return Some(claimed);
        }
        match self.client.submit(claim).await? {
            Reply::Claimed(claimed) => Some(claimed),
            _ => None,
        }
    }

    async fn visit(&mut self, job: &Job, consumer: Consumer, grant: Grant) -> Option<()> {
        let queue = self.queue.id;
        let mut results = Vec::new();
        for message in grant.messages {
            let number = *Recurring::wrap(&message.payload).payload.first()?;
            job.visits.lock().insert(number, Instant::now());
            if number + 1 < PAGES {
                self.client
                    .submit_with_retries(&Command::Put { queue, messages: vec![page(number + 1)] })
                    .await?;
            }
            let outcome = Outcome::Done { units: 1, bytes: 1 };
            results.push(MessageResult { id: message.id, attempt: message.attempt, outcome, sequence: 0 });
        }
        let completions = vec![Completion { lease: grant.lease, results, pace: None, release: true }];
        self.client
            .submit_with_retries(&Command::Complete { queue, consumer, completions, released_upto: 0 })
            .await?;
        Some(())
    }
}
