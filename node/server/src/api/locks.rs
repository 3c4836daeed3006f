//! The gRPC service for sessions and locks, which are stored in group 0.

use std::time::Duration;

use dolomedes_netproto::wire::v1::{self, locks_client::LocksClient, locks_server::Locks};
use dolomedes_raft::{
    cluster::META,
    command::{Acquired, Command, Reply},
    group::Group,
    machine::read::{LockInfo, State},
};
use tokio::time::Instant;
use tonic::{Request, Status};

use super::{Answer, Api, read, submit, there, unexpected};
use crate::service::{Feeds, LockEvent, deposed};

const DEFAULT_TTL_MS: u64 = 10_000;
/// Locks per page.
const MAX_LOCKS: usize = 1_000;
/// Longest wait of one Acquire.
const MAX_WAIT: Duration = Duration::from_secs(30);

pub(super) struct LockService(pub(super) Api);

#[tonic::async_trait]
impl Locks for LockService {
    async fn open_session(&self, request: Request<v1::OpenSessionRequest>) -> Answer<v1::OpenSessionReply> {
        let here = |group: Group, request: v1::OpenSessionRequest| async move {
            let ttl_ms = if request.ttl_ms == 0 { DEFAULT_TTL_MS } else { request.ttl_ms };
            let reply = submit(&group, Command::OpenSession { ttl_ms }, request.operation).await?;
            let Reply::Session(session) = reply else { return Err(unexpected(&reply)) };
            Ok(v1::OpenSessionReply { session, ttl_ms })
        };
        self.0.rpc.serve(META, request, here, there!(LocksClient.open_session)).await
    }

    async fn keep_alive(&self, request: Request<v1::KeepAliveRequest>) -> Answer<v1::KeepAliveReply> {
        let here = |group: Group, request: v1::KeepAliveRequest| async move {
            let reply = submit(&group, Command::KeepAlive { sessions: request.sessions }, None).await?;
            let Reply::Kept(alive) = reply else { return Err(unexpected(&reply)) };
            Ok(v1::KeepAliveReply { alive })
        };
        self.0.rpc.serve(META, request, here, there!(LocksClient.keep_alive)).await
    }

    async fn close_session(
        &self,
        request: Request<v1::CloseSessionRequest>,
    ) -> Answer<v1::CloseSessionReply> {
        let here = |group: Group, request: v1::CloseSessionRequest| async move {
            submit(&group, Command::CloseSession { session: request.session }, None).await?;
            Ok(v1::CloseSessionReply {})
        };
        self.0.rpc.serve(META, request, here, there!(LocksClient.close_session)).await
    }

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> Answer<v1::AcquireReply> {
        let feeds = self.0.feeds.clone();
        let here = |group: Group, request| async move { acquire(&group, request, &feeds).await };
        self.0.rpc.serve(META, request, here, there!(LocksClient.acquire)).await
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> Answer<v1::ReleaseReply> {
        let here = |group: Group, request: v1::ReleaseRequest| async move {
            let fence = (request.fence != 0).then_some(request.fence);
            let command = Command::Release { lock: request.lock, session: request.session, fence };
            let reply = submit(&group, command, request.operation).await?;
            let Reply::Released(released) = reply else { return Err(unexpected(&reply)) };
            Ok(v1::ReleaseReply { released })
        };
        self.0.rpc.serve(META, request, here, there!(LocksClient.release)).await
    }

    async fn describe_lock(&self, request: Request<v1::DescribeLockRequest>) -> Answer<v1::LockDescription> {
        let here = |group: Group, request: v1::DescribeLockRequest| async move {
            let found = read(&group, move |state| state.lock(&request.lock)).await?;
            Ok(found.map_or_default(describe))
        };
        self.0.rpc.serve(META, request, here, there!(LocksClient.describe_lock)).await
    }

    async fn list_locks(&self, request: Request<v1::ListLocksRequest>) -> Answer<v1::ListLocksReply> {
        let here = |group: Group, request: v1::ListLocksRequest| async move {
            let found =
                read(&group, move |state| state.locks(&request.prefix, Some(&request.after), MAX_LOCKS))
                    .await?;
            let named =
                |lock: LockInfo| v1::NamedLock { name: lock.name.clone(), lock: Some(describe(lock)) };
            Ok(v1::ListLocksReply { locks: found.into_iter().map(named).collect() })
        };
        self.0.rpc.serve(META, request, here, there!(LocksClient.list_locks)).await
    }
}

fn describe(lock: LockInfo) -> v1::LockDescription {
    v1::LockDescription { holder: lock.session, fence: lock.fence, waiters: lock.waiters }
}

pub(super) async fn acquire(
    group: &Group,
    request: v1::AcquireRequest,
    feeds: &Feeds,
) -> Result<v1::AcquireReply, Status> {
    let v1::AcquireRequest { lock, session, wait, wait_ms } = request;
    let end = Instant::now() + Duration::from_millis(wait_ms).min(MAX_WAIT);
    let command = Command::Acquire { lock: lock.clone(), session, wait };
    loop {
        // Register the waiter before proposing the command, so that no grant is missed.
        let mut place = feeds.grant_of(session, &lock);
        match submit(group, command.clone(), None).await? {
            Reply::Acquired(Acquired::Queued { .. }) => {}
            Reply::Acquired(Acquired::Granted { fence }) => {
                return Ok(v1::AcquireReply { fence, holder: session, in_line: false });
            }
            Reply::Acquired(Acquired::Taken { session: holder, .. }) => {
                return Ok(v1::AcquireReply { fence: 0, holder, in_line: false });
            }
            reply => return Err(unexpected(&reply)),
        }
        let news = tokio::select! {
            news = place.news() => news,
            error = deposed(group) => return Err(error.into()),
            () = tokio::time::sleep_until(end) => LockEvent::Unknown,
        };
        match news {
            LockEvent::Granted(fence) => {
                // A lagging feed may report an earlier grant, which the session has released since.
                let current = group
                    .view(|reader, generation| State::new(reader, group.number(), generation).lock(&lock));
                if matches!(current, Ok(Some(held)) if (held.session, held.fence) == (session, fence)) {
                    return Ok(v1::AcquireReply { fence, holder: session, in_line: false });
                }
            }
            LockEvent::Replaced => {
                return Err(Status::failed_precondition(format!(
                    "a newer call of session {session} is now waiting for lock `{lock}`"
                )));
            }
            LockEvent::Unknown if Instant::now() < end => {}
            LockEvent::Unknown => return Ok(v1::AcquireReply { fence: 0, holder: 0, in_line: true }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dolomedes_netproto::wire::v1::AcquireRequest;
    use dolomedes_raft::{
        command::{Command, Reply},
        embedded::{Embedded, EmbeddedOptions},
    };

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lagging_feed_does_not_repeat_a_released_grant() {
        let dir = tempfile::tempdir().unwrap();
        let options = EmbeddedOptions {
            clock: Arc::new(|| 1_000),
            group: Default::default(),
            engine: Default::default(),
        };
        let node = Embedded::open(dir.path(), options).await.unwrap();
        let (group, feeds) = (node.group(), Feeds::new());
        let open = async || match group.submit(Command::OpenSession { ttl_ms: 60_000 }).await.unwrap() {
            Reply::Session(session) => session,
            other => panic!("{other:?}"),
        };
        let fence = async |session| {
            let request = AcquireRequest { lock: "l".into(), session, wait: true, wait_ms: 200 };
            acquire(&group, request, &feeds).await.unwrap().fence
        };
        let (first, second) = (open().await, open().await);
        let released = fence(first).await;
        group.submit(Command::Release { lock: "l".into(), session: first, fence: None }).await.unwrap();
        assert!(fence(second).await > released);

        let (granted, (next, _)) = tokio::join!(biased; fence(first), feeds.read_on(&group, 1));
        assert_eq!((granted, next), (0, 4));
        drop(group);
        node.close().await.unwrap();
    }
}
