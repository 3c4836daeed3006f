//! Sends the heartbeats of a node's groups to each peer in one request. They are due at the same moment, and a request
//! costs more than a heartbeat does. Each group still gets its own answer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::peer::{Lane, NodeNumber, PeerError, PeerStream, Pending, Transport};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::wire;

/// How long the first heartbeat waits for the others.
const WINDOW: Duration = Duration::from_millis(1);

type Answer = Result<Bytes, PeerError>;
type Batch = Vec<(Bytes, oneshot::Sender<Answer>)>;

/// A transport that all groups of a node share, so that their heartbeats are batched.
pub fn batch_heartbeats(transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
    Arc::new(Batching { transport, batches: Arc::default() })
}

#[derive(Clone, Debug)]
struct Batching {
    transport: Arc<dyn Transport>,
    /// A group has at most one heartbeat in each.
    batches: Arc<Mutex<BTreeMap<NodeNumber, Batch>>>,
}

impl Batching {
    async fn send(self, to: NodeNumber, deadline: Duration) {
        tokio::time::sleep(WINDOW).await;
        let batch = self.batches.lock().remove(&to).unwrap_or_default();
        let (requests, callers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let answer = self.transport.call(to, Lane::Control, wire::encode_batch(&requests), deadline).await;
        let answers = answer.and_then(|answer| {
            wire::decode_answers(&answer)
                .map_err(|error| PeerError::Lost { node: to, detail: error.to_string() })
        });
        match answers {
            Ok(answers) => {
                for (caller, answer) in callers.into_iter().zip(answers) {
                    let _ = caller.send(answer.map_err(|detail| PeerError::Refused { node: to, detail }));
                }
            }
            Err(error) => callers.into_iter().for_each(|caller| _ = caller.send(Err(error.clone()))),
        }
    }
}

impl Transport for Batching {
    fn call_batched(&self, to: NodeNumber, request: Bytes, deadline: Duration) -> Pending<Answer> {
        let (caller, answer) = oneshot::channel();
        let mut batches = self.batches.lock();
        let batch = batches.entry(to).or_default();
        batch.push((request, caller));
        if batch.len() == 1 {
            tokio::spawn(self.clone().send(to, deadline));
        }
        let lost =
            move |_| Err(PeerError::Lost { node: to, detail: "the batch has no answer for it".to_owned() });
        Box::pin(async move { answer.await.unwrap_or_else(lost) })
    }

    fn call(&self, to: NodeNumber, lane: Lane, request: Bytes, deadline: Duration) -> Pending<Answer> {
        self.transport.call(to, lane, request, deadline)
    }

    fn round_trip(&self, node: NodeNumber) -> Duration {
        self.transport.round_trip(node)
    }

    fn is_gone(&self, node: NodeNumber) -> Pending<bool> {
        self.transport.is_gone(node)
    }

    fn open(&self, to: NodeNumber, opening: Bytes) -> Pending<Result<PeerStream, PeerError>> {
        self.transport.open(to, opening)
    }
}
