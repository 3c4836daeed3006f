//! Sessions and locks. A background task keeps a session alive while its handle exists, and a lock reports when it is lost.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tonic::{Response, Status};

use super::{
    Client, ClientError, Connection,
    v1::{
        AcquireRequest, CloseSessionRequest, DescribeLockRequest, KeepAliveRequest, ListLocksRequest,
        LockDescription, NamedLock, OpenSessionReply, OpenSessionRequest, ReleaseRequest,
        locks_client::LocksClient,
    },
};

/// The pseudo queue name that tracks the client's registration in group 0.
pub(super) const META: &str = "\0meta";
/// Longest wait of one call; a longer one is made of several.
const MAX_POLL: Duration = Duration::from_secs(5);
/// Keepalives per TTL.
const KEEPALIVES_PER_TTL: u32 = 4;
/// Minimum timeout of a keepalive, after which the next member is tried.
const MIN_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A session. It ends when its last clone and lock are dropped, or after a TTL without keepalives.
#[derive(Clone, Debug)]
pub struct Session {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    client: Client,
    number: u64,
    /// See [`Session::valid_until`].
    until: watch::Receiver<Instant>,
    keeper: tokio::task::JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.keeper.abort();
        let (client, session) = (self.client.clone(), self.number);
        // Without a runtime the session cannot be closed, and expires instead.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { client.close_session(session).await });
        }
    }
}

/// A held lock, released on drop. Use [`release`](Self::release) to learn the outcome.
#[derive(Debug)]
pub struct Lock {
    session: Session,
    name: String,
    fence: u64,
    released: bool,
}

impl Session {
    /// The session id, for ephemeral registry keys.
    pub fn number(&self) -> u64 {
        self.inner.number
    }

    /// Returns once the session has ended, or may have ended because the cluster cannot be reached.
    pub async fn ended(&self) {
        let mut until = self.valid_until();
        while until.changed().await.is_ok() {}
    }

    /// The time before which the session cannot expire. It moves with each keepalive, and the channel closes when the session has
    /// [ended](Self::ended). Work under a lock must stop before that time, or it may overlap with the next holder's.
    pub fn valid_until(&self) -> watch::Receiver<Instant> {
        self.inner.until.clone()
    }

    /// Waits for a lock. Returns `None` if it was not granted by `deadline`.
    ///
    /// # Errors
    /// If the session has ended, or the cluster cannot be reached.
    pub async fn acquire(&self, name: &str, deadline: Duration) -> Result<Option<Lock>, ClientError> {
        let end = Instant::now() + deadline;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let request = AcquireRequest {
                lock: name.to_owned(),
                session: self.inner.number,
                wait: !left.is_zero(),
                wait_ms: u64::try_from(left.min(MAX_POLL).as_millis()).unwrap_or(u64::MAX),
            };
            let reply = self
                .inner
                .client
                .locks(request, |mut client, request| async move { client.acquire(request).await })
                .await?;
            if reply.fence != 0 {
                let (session, fence) = (self.clone(), reply.fence);
                return Ok(Some(Lock { session, name: name.to_owned(), fence, released: false }));
            }
            if Instant::now() >= end {
                // Leave the wait queue, or release the lock if it has just been granted.
                self.inner.client.release_lock(name, self.inner.number, 0).await?;
                return Ok(None);
            }
        }
    }
}

impl Lock {
    /// The fencing token, which exceeds all earlier ones. Systems that you write to should reject lower tokens.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Returns once the lock is lost, or may be: the session has ended, or the cluster cannot be reached.
    pub async fn lost(&self) {
        self.session.ended().await;
    }

    /// Releases the lock, and returns whether it was still held.
    ///
    /// # Errors
    /// If the cluster is unreachable. The lock is then released when the session expires.
    pub async fn release(mut self) -> Result<bool, ClientError> {
        self.released = true;
        let Inner { client, number, .. } = &*self.session.inner;
        client.release_lock(&self.name, *number, self.fence).await
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if self.released {
            return;
        }
        let (session, name, fence) = (self.session.clone(), std::mem::take(&mut self.name), self.fence);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                let Inner { client, number, .. } = &*session.inner;
                client.release_lock(&name, *number, fence).await
            });
        }
    }
}

impl Client {
    pub(super) async fn locks<Q: Clone, T, F>(
        &self,
        request: Q,
        call: impl Fn(LocksClient<Connection>, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // An acquire that is executed late would take the lock again.
        self.with_meta(super::client::OnSilence::Wait, |channel| {
            call(LocksClient::new(channel), request.clone())
        })
        .await
    }

    /// Opens a session and keeps it alive on the current tokio runtime.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn open_session(&self, ttl: Duration) -> Result<Session, ClientError> {
        let opened = Instant::now();
        let reply = self.open_expiring_session(ttl).await?;
        let ttl = Duration::from_millis(reply.ttl_ms);
        let (renewed, until) = watch::channel(opened + ttl);
        let keeper = tokio::spawn(keep_alive(self.clone(), reply.session, ttl, renewed));
        let inner = Inner { client: self.clone(), number: reply.session, until, keeper };
        Ok(Session { inner: Arc::new(inner) })
    }

    /// Opens a session that gets no keepalives, and so ends after `ttl`.
    pub async fn open_expiring_session(&self, ttl: Duration) -> Result<OpenSessionReply, ClientError> {
        let operation = self.operation(META);
        let request = OpenSessionRequest {
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            operation: Some(operation.id()),
        };
        let reply = self
            .locks(request, |mut client, request| async move { client.open_session(request).await })
            .await?;
        operation.answered();
        Ok(reply)
    }

    /// Ends a session.
    pub async fn close_session(&self, session: u64) -> Result<(), ClientError> {
        let request = CloseSessionRequest { session };
        self.locks(request, |mut client, request| async move { client.close_session(request).await })
            .await
            .map(drop)
    }

    /// Releases the grant `fence`, or with 0 any grant or wait of the session. Returns whether there was one.
    pub async fn release_lock(&self, lock: &str, session: u64, fence: u64) -> Result<bool, ClientError> {
        let operation = self.operation(META);
        let request =
            ReleaseRequest { lock: lock.to_owned(), session, fence, operation: Some(operation.id()) };
        let reply =
            self.locks(request, |mut client, request| async move { client.release(request).await }).await?;
        operation.answered();
        Ok(reply.released)
    }

    /// Returns a lock's holder and number of waiters.
    pub async fn describe_lock(&self, lock: &str) -> Result<LockDescription, ClientError> {
        let request = DescribeLockRequest { lock: lock.to_owned() };
        self.locks(request, |mut client, request| async move { client.describe_lock(request).await }).await
    }

    /// A page of the held locks whose names begin with `prefix` and follow `after`. The last page is empty.
    pub async fn list_locks(&self, prefix: &str, after: &str) -> Result<Vec<NamedLock>, ClientError> {
        let request = ListLocksRequest { prefix: prefix.to_owned(), after: after.to_owned() };
        Ok(self
            .locks(request, |mut client, request| async move { client.list_locks(request).await })
            .await?
            .locks)
    }
}

/// Sends keepalives. The TTL is counted from when each is sent, so the session expires here before it does in the cluster.
async fn keep_alive(client: Client, session: u64, ttl: Duration, renewed: watch::Sender<Instant>) {
    let one_try = (ttl / KEEPALIVES_PER_TTL).max(MIN_KEEPALIVE_TIMEOUT);
    let (mut until, mut timeout) = (*renewed.borrow(), one_try);
    loop {
        let asked = Instant::now();
        let request = KeepAliveRequest { sessions: vec![session] };
        let call =
            client.locks(request, |mut client, request| async move { client.keep_alive(request).await });
        match tokio::time::timeout_at((asked + timeout).min(until), call).await {
            Ok(Ok(reply)) if reply.alive == [true] => {
                (until, timeout) = (asked + ttl, one_try);
                renewed.send_replace(until);
            }
            Ok(Ok(_)) => break,
            _ if Instant::now() >= until => break,
            Ok(Err(_)) => {}
            // All members may be slow.
            Err(_) => {
                timeout *= 2;
                continue;
            }
        }
        sleep(ttl / KEEPALIVES_PER_TTL).await;
    }
}
