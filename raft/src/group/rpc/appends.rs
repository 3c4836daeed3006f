//! Pipelines AppendEntries requests to one follower over a stream. The stream outlives openraft's replication sessions.
//! Any error closes it, and the next request opens another.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::{
    deadline,
    peer::{PeerError, PeerStream, Transport},
};
use futures_util::{Stream, StreamExt, stream};
use openraft::{
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError},
    raft::{AppendEntriesRequest, AppendError, AppendResult},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout},
};

use super::{
    super::{discard::NEEDS_SNAPSHOT, stamper::Stamper, types::Types},
    peer::failed,
    wire,
};

/// Maximum requests in flight: enough to hide the round trip. More would be wasted if the stream breaks.
const IN_FLIGHT: usize = 4;
/// Sending pauses while this many bytes are in flight.
const IN_FLIGHT_BYTES: usize = 4 << 20;
/// How long a follower may take to make a request durable. Far more than a heartbeat: a slow disk is no reason to send
/// everything again.
const DEADLINE: Duration = Duration::from_secs(2);

/// openraft purges no entry that is in flight, so a follower that hangs must not be waited for much longer. This is enough
/// for the largest entry at 0.5 Mbit/s.
const MAX_SENDING_TIME: Duration = Duration::from_secs(45);

type Answer = Result<AppendResult<Types>, RPCError<Types>>;

/// The stream to one follower; `None` while there is none.
pub(super) struct Appends {
    pub(super) group: u32,
    pub(super) target: u64,
    pub(super) transport: Arc<dyn Transport>,
    stream: Option<PeerStream>,
    /// The highest index that the follower has acknowledged in this term.
    acknowledged: Option<u64>,
    outdated: watch::Sender<Outdated>,
    refusals: watch::Sender<()>,
    pub(super) stamper: Arc<Stamper>,
}

/// A follower that has lost acknowledged entries, and a count of the detections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outdated {
    /// The node.
    pub node: u64,
    noticed: u64,
}

impl Appends {
    pub(super) fn new(
        group: u32,
        target: u64,
        transport: Arc<dyn Transport>,
        outdated: watch::Sender<Outdated>,
        refusals: watch::Sender<()>,
        stamper: Arc<Stamper>,
    ) -> Self {
        Self { group, target, transport, stream: None, acknowledged: None, outdated, refusals, stamper }
    }

    /// The timeout while so many bytes are in flight.
    fn deadline(&self, bytes: usize) -> Duration {
        deadline::extend(DEADLINE, self.transport.round_trip(self.target))
            + deadline::sending_time(bytes).min(MAX_SENDING_TIME)
    }

    async fn open(&self) -> Result<PeerStream, RPCError<Types>> {
        let opening = self.transport.open(self.target, wire::encode_opening(self.group));
        match timeout(self.deadline(0), opening).await {
            Ok(opened) => {
                if matches!(&opened, Err(PeerError::Refused { detail, .. }) if detail == NEEDS_SNAPSHOT) {
                    self.refusals.send_replace(());
                }
                opened.map_err(failed)
            }
            Err(_) => Err(self.broken("no stream could be opened in time")),
        }
    }

    fn broken(&self, detail: &str) -> RPCError<Types> {
        NetworkError::from_string(format!("appends to node {}: {detail}", self.target)).into()
    }

    /// Sends the requests from `input` and yields the responses in order, until `input` ends or an error occurs.
    pub(super) fn run<'s, S>(
        &'s mut self,
        input: S,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answer>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // The stream is reused only if the session ends cleanly.
            let pipe = self.stream.take();
            let session =
                Session { home: self, pipe, input, ended: false, flights: VecDeque::new(), bytes: 0 };
            let answers: BoxStream<'s, Answer> =
                Box::pin(stream::unfold(Some(session), |session| async move {
                    let mut session = session?;
                    match session.next().await {
                        Some(Ok(Ok(upto))) => Some((Ok(Ok(upto)), Some(session))),
                        Some(last) => Some((last, None)),
                        None => {
                            session.home.stream = session.pipe;
                            None
                        }
                    }
                }));
            Ok(answers)
        })
    }
}

fn usable(stream: &PeerStream) -> bool {
    !stream.sender.is_closed() && !stream.frames.is_closed() && stream.frames.is_empty()
}

struct Session<'s, S> {
    home: &'s mut Appends,
    /// Opened only with the first request, because openraft backs off by delaying that request.
    pipe: Option<PeerStream>,
    input: S,
    /// Whether `input` has ended.
    ended: bool,
    /// The deadline and size of each request in flight.
    flights: VecDeque<(Instant, usize)>,
    bytes: usize,
}

impl<S> Session<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Option<Answer> {
        loop {
            let Some((due, _)) = self.flights.front().copied() else {
                if self.ended {
                    return None;
                }
                if let Err(error) = self.send_next().await {
                    return Some(Err(error));
                }
                continue;
            };
            let Some(pipe) = &mut self.pipe else {
                return Some(Err(self.home.broken("there is no stream")));
            };
            let room = !self.ended && self.flights.len() < IN_FLIGHT && self.bytes < IN_FLIGHT_BYTES;
            tokio::select! {
                biased;
                frame = pipe.frames.recv() => return Some(self.answered(frame)),
                () = sleep_until(due) => return Some(Err(self.home.broken("no answer in time"))),
                request = self.input.next(), if room => {
                    if let Err(error) = self.send(request).await {
                        return Some(Err(error));
                    }
                }
            }
        }
    }

    async fn send_next(&mut self) -> Result<(), RPCError<Types>> {
        let request = self.input.next().await;
        if request.is_some() && !self.pipe.as_ref().is_some_and(usable) {
            // There was no stream, or it broke while idle.
            self.pipe = None;
            self.pipe = Some(self.home.open().await?);
        }
        self.send(request).await
    }

    async fn send(&mut self, request: Option<AppendEntriesRequest<Types>>) -> Result<(), RPCError<Types>> {
        let (Some(request), Some(pipe)) = (request, &self.pipe) else {
            self.ended = true;
            return Ok(());
        };
        let frame = wire::encode_append(&request, self.home.stamper.tell());
        let bytes = frame.len();
        let limit = self.home.deadline(self.bytes + bytes);
        match timeout(limit, pipe.sender.send(frame)).await {
            Ok(Ok(())) => {}
            Ok(Err(mpsc::error::SendError(_))) => return Err(self.home.broken("the stream has ended")),
            Err(_) => return Err(self.home.broken("sending timed out")),
        }
        self.flights.push_back((Instant::now() + limit, bytes));
        self.bytes += bytes;
        Ok(())
    }

    fn answered(&mut self, frame: Option<Result<Bytes, PeerError>>) -> Answer {
        let frame = match frame {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Err(failed(error)),
            None => return Err(self.home.broken("the stream has ended")),
        };
        let answer = wire::decode_appended(&frame).map_err(|error| self.home.broken(&error.to_string()))?;
        if let Some((_, bytes)) = self.flights.pop_front() {
            self.bytes -= bytes;
        }
        match &answer {
            Ok(Some(upto)) => self.home.acknowledged = self.home.acknowledged.max(Some(upto.index)),
            // The disk was rolled back or ignored an fsync. openraft assumes that acknowledged entries persist.
            Err(AppendError::Conflict { log_id: at, .. }) if Some(at.index) <= self.home.acknowledged => {
                let node = self.home.target;
                self.home.outdated.send_modify(|last| *last = Outdated { node, noticed: last.noticed + 1 });
                let detail = format!("its log was rolled back to before entry {}", at.index);
                return Err(failed(PeerError::Unreachable { node, detail }));
            }
            _ => {}
        }
        Ok(answer)
    }
}
