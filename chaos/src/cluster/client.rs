//! A simulated client that tries nodes until one answers. An external client reaches every node; one that runs inside a node
//! is subject to that node's network faults.

use std::{future::pending, sync::Arc, time::Duration};

use dolomedes_raft::{
    command::{Command, Refusal, Reply},
    group::SubmitError,
    machine::read::State,
};
use fastrand::Rng;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Sabotage, world::World};
use crate::history::{Micros, Span};

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before trying another node.
const PAUSE: Duration = Duration::from_millis(20);
/// The maximum attempts of an idempotent request.
const MAX_ATTEMPTS: u32 = 30;

/// A client with its own random stream.
pub(super) struct Client {
    pub(super) world: Arc<World>,
    pub(super) rng: Rng,
    pub(super) group: u32,
    /// The node it currently sends to.
    at: u64,
    /// The node it runs in, if any, and that node's incarnation.
    home: Option<(u64, u64)>,
    /// The client id and sequence number for idempotent requests.
    id: u128,
    sequence: u64,
}

impl Client {
    pub(super) fn new(world: &Arc<World>, group: u32) -> Self {
        Self { world: world.clone(), rng: world.fork_rng(), group, at: 1, home: None, id: 0, sequence: 0 }
    }

    /// A client that runs inside one incarnation of a node.
    pub(super) fn of(world: &Arc<World>, node: u64, incarnation: u64, group: u32) -> Self {
        Self { at: node, home: Some((node, incarnation)), ..Self::new(world, group) }
    }

    /// Whether its home node has stopped.
    pub(super) fn has_ended(&self) -> bool {
        self.home.is_some_and(|(_, incarnation)| !self.world.is_up(incarnation))
    }

    /// Runs `work` on the current node across the simulated network. Returns `None` on timeout.
    async fn round_trip<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
        let there_and_back = async {
            let source = self.home.map(|(home, _)| home).filter(|home| *home != self.at);
            if let Some(home) = source
                && !self.world.net.pass(home, self.at).await
            {
                pending::<()>().await;
            }
            let done = work.await;
            if let Some(home) = source
                && !self.world.net.pass(self.at, home).await
            {
                pending::<()>().await;
            }
            done
        };
        timeout_at(deadline, there_and_back).await.ok()
    }

    /// The interval from `asked` until now.
    pub(super) fn span(&self, asked: Micros) -> Span {
        Span { asked, ended: self.world.now() }
    }

    fn switch_node(&mut self, leader: Option<u64>) {
        let up = self.world.up();
        self.at = leader.or_else(|| self.rng.choice(up)).unwrap_or(self.at);
    }

    /// Submits a command. Returns `None` if the outcome is unknown.
    pub(super) async fn submit(&mut self, command: &Command) -> Option<Reply> {
        self.submit_until(command, Some(Instant::now() + TIMEOUT)).await
    }

    /// Like [`Self::submit`], but waits indefinitely for a node to accept the command.
    pub(super) async fn submit_when_available(&mut self, command: &Command) -> Option<Reply> {
        self.submit_until(command, None).await
    }

    async fn submit_until(&mut self, command: &Command, until: Option<Instant>) -> Option<Reply> {
        while !self.has_ended() && until.is_none_or(|until| Instant::now() < until) {
            let Some((group, _)) = self.world.group(self.at, self.group) else {
                self.switch_node(None);
                sleep(PAUSE).await;
                continue;
            };
            let deadline = until.unwrap_or_else(|| Instant::now() + TIMEOUT);
            match self.round_trip(deadline, group.submit(command.clone())).await {
                // A stopped node receives no replies.
                Some(Ok(reply)) if !self.has_ended() => return Some(reply),
                // A removed replica names its last leader for ever, which may name it in turn.
                Some(Err(SubmitError::NotLeader { leader })) => {
                    let doubts = self.world.layout.is_spread() && self.rng.u8(..4) == 0;
                    self.switch_node(leader.filter(|_| !doubts));
                }
                Some(Err(SubmitError::Closed | SubmitError::Overloaded)) => self.switch_node(None),
                Some(Ok(_) | Err(SubmitError::Unknown | SubmitError::TooLarge { .. })) | None => {
                    self.world.count("unknown outcomes", 1);
                    self.switch_node(None);
                    return None;
                }
            }
            // Release the handle, so that a stopped node can be dropped.
            drop(group);
            sleep(PAUSE).await;
        }
        None
    }

    /// Retries a command until it has been applied at least once. Returns `None` if the home node stops.
    pub(super) async fn submit_with_retries(&mut self, command: &Command) -> Option<Reply> {
        while !self.has_ended() {
            if let Some(reply) = self.submit_when_available(command).await {
                return Some(reply);
            }
            sleep(PAUSE).await;
        }
        None
    }

    /// Retries a command as an idempotent request, which is applied at most once.
    pub(super) async fn submit_idempotent(&mut self, command: Command) -> Option<Reply> {
        if self.id == 0 {
            let client = self.rng.u128(1..);
            self.submit(&Command::OpenClient { client }).await?;
            (self.id, self.sequence) = (client, 0);
        }
        self.sequence += 1;
        let once = Command::Once { client: self.id, sequence: self.sequence, command: Box::new(command) };
        for repeat in 0..MAX_ATTEMPTS {
            match self.submit(&once).await {
                // The client id expired because a clock jumped by over an hour.
                Some(Reply::Refused(Refusal::NoClient(_))) => {
                    self.id = 0;
                    return None;
                }
                Some(reply) => {
                    self.world.count("commands that were repeated", u64::from(repeat > 0));
                    return Some(reply);
                }
                None => {}
            }
        }
        None
    }

    /// A linearizable read. Returns `None` if no node can serve it in time.
    pub(super) async fn read<T>(
        &mut self,
        read: impl Fn(&State<'_>) -> dolomedes_storage::Result<T>,
    ) -> Option<T> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline && !self.has_ended() {
            if let Some((group, incarnation)) = self.world.group(self.at, self.group) {
                let may_answer = match self.world.sabotage {
                    Sabotage::StaleReads => group.metrics().leads,
                    _ => matches!(self.round_trip(deadline, group.linearizable()).await, Some(Ok(()))),
                };
                if may_answer {
                    let found = group.view(|reader, generation| {
                        read(&State::new(reader, group.number(), generation).at(group.now()))
                    });
                    // Discard the result if the node stopped meanwhile.
                    if self.world.is_up(incarnation) {
                        return found.ok().filter(|_| !self.has_ended());
                    }
                }
            }
            self.switch_node(None);
            sleep(PAUSE).await;
        }
        None
    }
}
