//! The gRPC services for the registry and checkpoints, which are stored in group 0.

use dolomedes_netproto::wire::v1::{
    self, checkpoints_client::CheckpointsClient, checkpoints_server::Checkpoints,
    registry_client::RegistryClient, registry_server::Registry,
};
use dolomedes_raft::{
    cluster::META,
    command::{self, Command, Compare, Guard, RegistryOp, Reply},
    group::Group,
    machine::read::{Feed, KeyEntry, State},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::{Answer, Api, page, read, readers, submit, there, unexpected};
use crate::service::{Changes, Watch};

/// Maximum number of keys per page.
const MAX_KEYS: u32 = 1_000;
/// Maximum number of versions per page. Each may take 64 KiB or more.
const MAX_VERSIONS: u32 = 100;
/// Number of buffered messages per watch. A full buffer pauses reading the feed.
const WATCH_BUFFER: usize = 1;

pub(super) struct RegistryService(pub(super) Api);

pub(super) struct CheckpointService(pub(super) Api);

#[tonic::async_trait]
impl Registry for RegistryService {
    async fn txn(&self, request: Request<v1::TxnRequest>) -> Answer<v1::TxnReply> {
        self.0.rpc.serve(META, request, txn, there!(RegistryClient.txn)).await
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Answer<v1::GetReply> {
        let here = |group: Group, request: v1::GetRequest| async move {
            let found = read(&group, move |state| state.registry_key(&request.key)).await?;
            Ok(v1::GetReply { key: found.map(key) })
        };
        self.0.rpc.serve(META, request, here, there!(RegistryClient.get)).await
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> Answer<v1::ListReply> {
        let here = |group: Group, request: v1::ListRequest| async move {
            let limit = if request.limit == 0 { MAX_KEYS } else { request.limit.min(MAX_KEYS) };
            read(&group, move |state| {
                let page = page::fill(limit as usize, |last: Option<&v1::Key>, count| {
                    let after = last.map_or(&request.after, |last| &last.key);
                    let found =
                        state.registry(&request.prefix, (!after.is_empty()).then_some(&after[..]), count)?;
                    Ok(found.keys.into_iter().map(key).collect())
                })?;
                Ok(v1::ListReply { revision: state.revision()?, keys: page.items, more: page.more })
            })
            .await
        };
        self.0.rpc.serve(META, request, here, there!(RegistryClient.list)).await
    }

    type WatchStream = ReceiverStream<Result<v1::WatchReply, Status>>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Answer<Self::WatchStream> {
        let feeds = self.0.feeds.clone();
        let here = |group: Group, request: v1::WatchRequest| async move {
            let feed = Feed::Registry(request.prefix);
            let watch = Watch::start(group, feeds, feed.clone(), request.from).await?;
            Ok(stream(watch, usize::MAX, move |changes| watch_replies(changes, &feed)))
        };
        self.0.rpc.serve(META, as_watch(request), here, there!(RegistryClient.watch, WATCH_BUFFER)).await
    }
}

pub(super) fn as_watch<T>(mut request: Request<T>) -> Request<T> {
    request.extensions_mut().insert(crate::rpc::Traffic::Watches);
    request
}

/// Streams a watch until it fails, the client disconnects or it has been read `reads` times.
pub(super) fn stream<R: Send + 'static>(
    watch: Watch,
    mut reads: usize,
    replies: impl Fn(Changes) -> Vec<R> + Send + Sync + 'static,
) -> ReceiverStream<Result<R, Status>> {
    let (sender, receiver) = mpsc::channel(WATCH_BUFFER);
    tokio::spawn(async move {
        let to = sender.clone();
        let send = async move |changes| {
            for reply in replies(changes) {
                if to.send(Ok(reply)).await.is_err() {
                    return false;
                }
            }
            reads -= 1;
            reads > 0
        };
        tokio::select! {
            ended = watch.run(send) => if let Err(error) = ended {
                let _ = sender.send(Err(error.into())).await;
            },
            () = sender.closed() => {}
        }
    });
    ReceiverStream::new(receiver)
}

async fn txn(group: Group, request: v1::TxnRequest) -> Result<v1::TxnReply, Status> {
    use v1::{condition::Condition, operation::Operation};
    let missing = || Status::invalid_argument("a condition or operation is empty");
    let mut compare = Vec::with_capacity(request.conditions.len());
    for condition in request.conditions {
        compare.push(match condition.condition.ok_or_else(missing)? {
            Condition::Revision(v1::RevisionIs { key, revision }) => Compare::Revision { key, revision },
            Condition::Value(v1::ValueIs { key, value }) => Compare::Value { key, value },
            Condition::Held(held) => Compare::Held(guard(held)),
        });
    }
    let mut ops = Vec::with_capacity(request.operations.len());
    for operation in request.operations {
        ops.push(match operation.operation.ok_or_else(missing)? {
            Operation::Set(v1::SetKey { key, value, expect, session }) => {
                RegistryOp::Set { key, value, expect, session: (session != 0).then_some(session) }
            }
            Operation::Delete(v1::DeleteKey { key, expect }) => RegistryOp::Delete { key, expect },
        });
    }
    let reply = submit(&group, Command::Txn { compare, ops }, request.operation).await?;
    match reply {
        Reply::Txn(command::TxnReply::Written(revisions)) => {
            Ok(v1::TxnReply { written: true, revisions, ..v1::TxnReply::default() })
        }
        Reply::Txn(command::TxnReply::Failed { at, found }) => {
            Ok(v1::TxnReply { failed: at, found, ..v1::TxnReply::default() })
        }
        reply => Err(unexpected(&reply)),
    }
}

fn guard(held: v1::LockHeld) -> Guard {
    Guard { lock: held.lock, fence: held.fence }
}

fn key(entry: KeyEntry) -> v1::Key {
    let KeyEntry { key, value, created, revision, session } = entry;
    v1::Key { key, value, created, revision, session: session.unwrap_or(0) }
}

/// One reply, unless a transaction is too large for that.
fn watch_replies(Changes { events, next }: Changes, feed: &Feed) -> Vec<v1::WatchReply> {
    let (mut replies, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
    for change in events.into_iter().flat_map(key_changes).filter(|change| feed.wants_key(&change.key)) {
        bytes += page::size(&change);
        if bytes > page::PAGE_BYTES {
            replies.push(v1::WatchReply { changes: std::mem::take(&mut changes), next: change.revision });
            bytes = page::size(&change);
        }
        changes.push(change);
    }
    replies.push(v1::WatchReply { changes, next });
    replies
}

fn key_changes(event: command::Event) -> Vec<v1::Change> {
    let revision = event.revision;
    let change =
        |key, value, session: Option<u64>| v1::Change { revision, key, value, session: session.unwrap_or(0) };
    match event.change {
        command::Change::Set { key, value, session } => vec![change(key, Some(value), session)],
        command::Change::Deleted { key, session } => vec![change(key, None, session)],
        command::Change::Keys(changes) => {
            Vec::from_iter(changes.events.iter().map(|event| match event.after() {
                Some(after) => change(after.key.clone(), Some(after.value.clone()), after.session()),
                None => change(event.key().clone(), None, changes.ended_session),
            }))
        }
        _ => Vec::new(),
    }
}

fn checkpoint_change(event: command::Event) -> Option<v1::CheckpointChange> {
    let command::Change::Checkpoint { name, version, removed } = event.change else { return None };
    Some(v1::CheckpointChange { revision: event.revision, name, version, removed })
}

#[tonic::async_trait]
impl Checkpoints for CheckpointService {
    async fn set_checkpoint(
        &self,
        request: Request<v1::SetCheckpointRequest>,
    ) -> Answer<v1::SetCheckpointReply> {
        let here = |group: Group, request: v1::SetCheckpointRequest| async move {
            let command = Command::SetCheckpoint {
                name: request.name,
                expect: request.expect,
                value: request.value,
                keep: request.keep,
                guard: request.guard.map(guard),
            };
            let reply = submit(&group, command, request.operation).await?;
            let Reply::Checkpoint { written, version } = reply else { return Err(unexpected(&reply)) };
            Ok(v1::SetCheckpointReply { written, version })
        };
        self.0.rpc.serve(META, request, here, there!(CheckpointsClient.set_checkpoint)).await
    }

    async fn get_checkpoint(
        &self,
        request: Request<v1::GetCheckpointRequest>,
    ) -> Answer<v1::GetCheckpointReply> {
        let here = |group: Group, request: v1::GetCheckpointRequest| async move {
            let look = move |state: &State<'_>| Ok((state.checkpoint(&request.name)?, state.revision()?));
            let (found, revision) = read(&group, look).await?;
            let nothing = v1::GetCheckpointReply { revision, ..v1::GetCheckpointReply::default() };
            Ok(found.map_or(nothing, |found| v1::GetCheckpointReply {
                version: found.version,
                value: found.value,
                oldest: found.oldest,
                revision,
            }))
        };
        let masked = readers::is_reader(&request).then(|| request.get_ref().name.clone());
        let mut reply =
            self.0.rpc.serve(META, request, here, there!(CheckpointsClient.get_checkpoint)).await?;
        if let Some(name) = masked {
            readers::mask_checkpoint(&name, &mut reply.get_mut().value);
        }
        Ok(reply)
    }

    async fn checkpoint_history(
        &self,
        request: Request<v1::CheckpointHistoryRequest>,
    ) -> Answer<v1::CheckpointHistoryReply> {
        let here = |group: Group, request: v1::CheckpointHistoryRequest| async move {
            let limit = if request.limit == 0 { MAX_VERSIONS } else { request.limit.min(MAX_VERSIONS) };
            let page = read(&group, move |state| {
                page::fill(limit as usize, |last: Option<&v1::CheckpointVersion>, count| {
                    let after = last.map_or(request.after, |last| last.version);
                    let found = state.checkpoint_history(&request.name, after, count)?.into_iter();
                    Ok(found
                        .map(|past| v1::CheckpointVersion { version: past.version, value: past.value })
                        .collect())
                })
            });
            Ok(v1::CheckpointHistoryReply { versions: page.await?.items })
        };
        let masked = readers::is_reader(&request).then(|| request.get_ref().name.clone());
        let mut reply =
            self.0.rpc.serve(META, request, here, there!(CheckpointsClient.checkpoint_history)).await?;
        if let Some(name) = masked {
            for version in &mut reply.get_mut().versions {
                readers::mask_checkpoint(&name, &mut version.value);
            }
        }
        Ok(reply)
    }

    type WatchCheckpointsStream = ReceiverStream<Result<v1::WatchCheckpointsReply, Status>>;

    async fn watch_checkpoints(
        &self,
        request: Request<v1::WatchCheckpointsRequest>,
    ) -> Answer<Self::WatchCheckpointsStream> {
        let feeds = self.0.feeds.clone();
        let here = |group: Group, request: v1::WatchCheckpointsRequest| async move {
            let watch = Watch::start(group, feeds, Feed::Checkpoints(request.prefix), request.from).await?;
            Ok(stream(watch, usize::MAX, |Changes { events, next }| {
                let changes = events.into_iter().filter_map(checkpoint_change).collect();
                vec![v1::WatchCheckpointsReply { changes, next }]
            }))
        };
        let there = there!(CheckpointsClient.watch_checkpoints, WATCH_BUFFER);
        self.0.rpc.serve(META, as_watch(request), here, there).await
    }
}
