//! Runs a connection's requests on the cluster: pipelines, transactions and blocking reads.

use std::{mem, time::Duration};

use dolomedes_raft::command::streams::{Action, Add, Fault, Op, Outcome, Range};
use dolomedes_server::service::streams::{StreamError, weight};
use tokio::{
    io::AsyncRead,
    time::{Instant, sleep_until},
};

use super::{Close, Connection, Queued, Transaction};
use crate::{
    arguments::Arguments,
    output::MAX_UNSENT_BYTES,
    parse::{Request, Shape},
    render::answered,
};

/// No request is added to a call beyond this size.
const CALL_BYTES: usize = 512 << 10;
/// Replies of this size are sent without waiting for the others.
const CHUNK_BYTES: usize = 64 << 10;
/// What an entry takes beside its fields.
const ENTRY_OVERHEAD: usize = 48;
/// A longer wait would overflow the clock.
const MAX_BLOCK: Duration = Duration::from_hours(10 * 365 * 24);

fn size(outcome: &Outcome) -> usize {
    let fields = outcome.entries.iter().flat_map(|entry| &entry.fields).map(|fields| fields.len());
    let consumers = outcome.pending.iter().map(|pending| pending.consumer.len());
    fields.chain(consumers).map(|bytes| bytes + ENTRY_OVERHEAD).sum()
}

impl<R: AsyncRead + Unpin> Connection<'_, R> {
    pub(super) async fn send_if_large(&mut self) {
        if self.session.replies.len() >= CHUNK_BYTES {
            self.output.send(&mut self.session.replies).await;
            // Many small commands may have large replies, without ever waiting.
            tokio::task::yield_now().await;
        }
    }

    pub(super) async fn run_gathered(&mut self) -> Result<(), Close> {
        let gathered = mem::take(&mut self.gathered);
        let mut requests = &gathered[..];
        while !requests.is_empty() {
            let (mut ops, mut bytes) = (Vec::with_capacity(requests.len()), 0);
            for request in requests {
                bytes += weight(&request.ops);
                if bytes > CALL_BYTES && !ops.is_empty() {
                    break;
                }
                ops.extend_from_slice(&request.ops);
            }

            let mut outcomes = self.shared.api.streams.run(ops).await?;
            let _held = self.account.hold_if_large(outcomes.iter().map(size).sum());
            let mut outcomes = &mut outcomes[..];
            while let Some(request) = requests.first()
                && let Some(own) = outcomes.split_off_mut(..request.ops.len())
            {
                self.answer(request, own, |_| true).await?;
                requests = &requests[1..];
            }
        }
        Ok(())
    }

    /// Finishes the operations that were cut short and that `may_go_on`, and replies.
    async fn answer(
        &mut self,
        request: &Request,
        outcomes: &mut [Outcome],
        may_go_on: fn(&Op) -> bool,
    ) -> Result<(), Close> {
        let (mut bytes, mut held) = (0, Vec::new());
        for (op, outcome) in request.ops.iter().zip(&mut *outcomes) {
            let mut next = op.rest(outcome).filter(|_| may_go_on(op));
            while let Some(op) = next.take().filter(|_| bytes < MAX_UNSENT_BYTES) {
                // The first part has had its effect, so a client must not simply repeat the command.
                let failed = |error| if op.writes() { StreamError::Unknown } else { error };
                let rest = self.shared.api.streams.run_one(op.clone()).await.map_err(failed)?;
                next = op.rest(&rest);
                bytes += size(&rest);
                held.push(self.account.hold(size(&rest)));
                outcome.extend(rest);
            }
        }
        self.session.replies.answer(request, outcomes, self.shared.api.node.now_ms());
        outcomes.fill_with(Outcome::default);
        drop(held);
        self.send_if_large().await;
        Ok(())
    }

    pub(super) async fn run_transaction(&mut self, transaction: Transaction) -> Result<(), Close> {
        let mut ops = Vec::new();
        for command in &transaction.commands {
            let Queued::Streams(request) = command else { continue };
            for op in &request.ops {
                let mut op = Op { is_joined: !ops.is_empty(), ..op.clone() };
                // A trim that went on afterwards could remove what the transaction adds.
                match &mut op.action {
                    Some(Action::Add(Add { trim: Some(trim), .. })) => trim.is_atomic = true,
                    Some(Action::Trim(trim)) => trim.is_atomic = true,
                    _ => {}
                }
                ops.push(op);
            }
        }
        let mut outcomes = if ops.is_empty() { Vec::new() } else { self.shared.api.streams.run(ops).await? };
        let _held = self.account.hold_if_large(outcomes.iter().map(size).sum());

        let mut outcomes = &mut outcomes[..];
        self.session.replies.start_list(transaction.commands.len());
        for command in transaction.commands {
            match command {
                Queued::Streams(mut request) => {
                    let own = outcomes.split_off_mut(..request.ops.len()).ok_or(StreamError::Unknown)?;
                    // The rest of a read would see later writes, so it fails instead.
                    if own
                        .iter()
                        .zip(&request.ops)
                        .any(|(outcome, op)| outcome.cut_at.is_some() && !op.writes())
                    {
                        request.shape = Shape::Count;
                        own[0] = Fault::TooLarge.into();
                    }
                    self.answer(&request, own, |op| op.action == Some(Action::DeleteConsumer(()))).await?;
                }
                Queued::Session(run, words) => {
                    let reply = run(&mut self.session, &mut Arguments(&words));
                    self.reply(reply);
                    self.send_if_large().await;
                }
                Queued::Failed(error) => self.reply(Err(error)),
            }
        }
        Ok(())
    }

    pub(super) async fn read_blocking(
        &mut self,
        mut request: Request,
        max_wait: Duration,
    ) -> Result<(), Close> {
        let Shape::Read { checks, count, .. } = request.shape else { return Ok(()) };
        let (streams, deadline) = (&self.shared.api.streams, Instant::now() + max_wait.min(MAX_BLOCK));
        let is_done = |ops: &[Op], outcomes: &[Outcome]| {
            answered(ops, outcomes).next().is_some()
                || outcomes.iter().any(|it| it.cut_at.is_some() || checks > 0 && it.fault() != Fault::None)
        };

        let mut ticket = streams.ticket(request.ops.iter().map(|op| &op.key));
        let mut outcomes = streams.run(request.ops.clone()).await?;
        if is_done(&request.ops, &outcomes) {
            return self.answer(&request, &mut outcomes, |_| true).await;
        }
        for (op, outcome) in request.ops.iter_mut().zip(&outcomes) {
            if op.action == Some(Action::Length(())) {
                op.action = Some(Action::Range(Range::after(outcome.id, count)));
            }
        }
        self.output.send(&mut self.session.replies).await;

        // An entry goes to one reader of a group, so only the one that has waited longest looks.
        let mut line = (checks > 0).then(|| streams.line(&request.ops));
        let mut turn = None;
        if let Some(line) = &mut line {
            turn = self.while_blocked(line.turn(), deadline).await?;
        }
        while self.while_blocked(streams.wait(ticket), deadline).await?.is_some() {
            self.check_token().await?;
            ticket = streams.ticket(request.ops.iter().map(|op| &op.key));
            outcomes = streams.run(request.ops.clone()).await?;
            if is_done(&request.ops, &outcomes) {
                break;
            }
        }
        drop(turn);

        match outcomes[..checks.min(outcomes.len())]
            .iter()
            .map(Outcome::fault)
            .find(|fault| *fault != Fault::None)
        {
            Some(Fault::NoStream) => self.reply(Err("UNBLOCKED the stream key no longer exists".into())),
            Some(_) => self
                .reply(Err("NOGROUP the consumer group this client was blocked on no longer exists".into())),
            None => self.answer(&request, &mut outcomes, |_| true).await?,
        }
        Ok(())
    }

    /// `None` at the deadline. A client that has left must get no entries, which would stay pending.
    async fn while_blocked<T>(
        &mut self,
        wait: impl Future<Output = T>,
        deadline: Instant,
    ) -> Result<Option<T>, Close> {
        tokio::select! {
            biased;
            () = self.input.closed() => Err(Close(None)),
            () = self.shared.stopping.cancelled() => Err(Close(None)),
            () = sleep_until(deadline) => Ok(None),
            ready = wait => Ok(Some(ready)),
        }
    }
}
