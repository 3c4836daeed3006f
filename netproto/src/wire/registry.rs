//! The client calls for the registry and checkpoints.

use bytes::Bytes;
use tonic::{Response, Status, Streaming};

use super::{
    Client, ClientError, Connection,
    session::META,
    v1::{
        Change, CheckpointChange, CheckpointHistoryRequest, CheckpointVersion, Condition, GetCheckpointReply,
        GetCheckpointRequest, GetRequest, Key, ListReply, ListRequest, LockHeld, Operation,
        SetCheckpointReply, SetCheckpointRequest, TxnReply, TxnRequest, WatchCheckpointsReply,
        WatchCheckpointsRequest, WatchReply, WatchRequest, checkpoints_client::CheckpointsClient,
        registry_client::RegistryClient,
    },
};

/// Maximum message size. A full page of 64 KiB values exceeds it, so those need smaller pages.
const MESSAGE_BYTES: usize = 8 << 20;

/// One response of a watch stream.
pub trait WatchBatch: Sized {
    /// One change.
    type Change;

    /// Opens the stream.
    fn listen(
        client: &Client,
        prefix: Bytes,
        from: u64,
    ) -> impl Future<Output = Result<Streaming<Self>, ClientError>> + Send;

    /// Returns the changes and the revision to resume from.
    fn take(self) -> (Vec<Self::Change>, u64);

    /// Whether the next response has more changes of the last revision in this one.
    fn is_partial(&self) -> bool {
        false
    }
}

impl WatchBatch for WatchReply {
    type Change = Change;

    async fn listen(client: &Client, prefix: Bytes, from: u64) -> Result<Streaming<Self>, ClientError> {
        let request = WatchRequest { prefix, from };
        client.registry(request, |mut client, request| async move { client.watch(request).await }).await
    }

    fn take(self) -> (Vec<Change>, u64) {
        (self.changes, self.next)
    }

    fn is_partial(&self) -> bool {
        self.changes.last().is_some_and(|change| change.revision == self.next)
    }
}

impl WatchBatch for WatchCheckpointsReply {
    type Change = CheckpointChange;

    async fn listen(client: &Client, prefix: Bytes, from: u64) -> Result<Streaming<Self>, ClientError> {
        let request = WatchCheckpointsRequest { prefix: String::from_utf8_lossy(&prefix).into_owned(), from };
        let call = |mut client: CheckpointsClient<Connection>, request| async move {
            client.watch_checkpoints(request).await
        };
        client.checkpoints(request, call).await
    }

    fn take(self) -> (Vec<CheckpointChange>, u64) {
        (self.changes, self.next)
    }
}

/// A watch on the keys or checkpoints under a prefix. Changes arrive in order and without gaps, even if members fail.
#[derive(Debug)]
pub struct Watch<T = WatchReply> {
    client: Client,
    prefix: Bytes,
    next: u64,
    stream: Option<Streaming<T>>,
    /// Responses that wait for the rest of their revision.
    partial: Vec<T>,
}

impl<T: WatchBatch> Watch<T> {
    /// Waits for the next changes. Each is delivered once, even across reconnections.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with `OUT_OF_RANGE` if the revision is compacted, or the usual errors of a call.
    pub async fn changes(&mut self) -> Result<Vec<T::Change>, ClientError> {
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                None => {
                    let stream = T::listen(&self.client, self.prefix.clone(), self.next).await?;
                    self.stream.insert(stream)
                }
            };
            match self.client.with_refresh(stream.message()).await {
                Ok(Some(reply)) if reply.is_partial() => self.partial.push(reply),
                Ok(Some(reply)) => {
                    let mut changes = Vec::new();
                    for (part, next) in self.partial.drain(..).chain([reply]).map(T::take) {
                        changes.extend(part);
                        self.next = next;
                    }
                    if !changes.is_empty() {
                        return Ok(changes);
                    }
                }
                Err(status) if status.code() == tonic::Code::OutOfRange => {
                    return Err(ClientError::Refused(status));
                }
                // The member is down or no longer the leader. Resume on another.
                Ok(None) | Err(_) => (self.stream, self.partial) = (None, Vec::new()),
            }
        }
    }

    /// The next revision to deliver.
    pub fn next(&self) -> u64 {
        self.next
    }
}

impl Client {
    async fn registry<Q: Clone, T, F>(
        &self,
        request: Q,
        call: impl Fn(RegistryClient<Connection>, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.with_meta(super::client::OnSilence::MoveOn, |channel| {
            call(RegistryClient::new(channel).max_decoding_message_size(MESSAGE_BYTES), request.clone())
        })
        .await
    }

    async fn checkpoints<Q: Clone, T, F>(
        &self,
        request: Q,
        call: impl Fn(CheckpointsClient<Connection>, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.with_meta(super::client::OnSilence::MoveOn, |channel| {
            call(CheckpointsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES), request.clone())
        })
        .await
    }

    /// Applies all operations to the registry atomically if all conditions hold.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn txn(
        &self,
        conditions: Vec<Condition>,
        operations: Vec<Operation>,
    ) -> Result<TxnReply, ClientError> {
        let operation = self.operation(META);
        let request = TxnRequest { conditions, operations, operation: Some(operation.id()) };
        let reply =
            self.registry(request, |mut client, request| async move { client.txn(request).await }).await?;
        operation.answered();
        Ok(reply)
    }

    /// Reads a registry key.
    pub async fn get_key(&self, key: impl Into<Bytes>) -> Result<Option<Key>, ClientError> {
        let request = GetRequest { key: key.into() };
        let reply =
            self.registry(request, |mut client, request| async move { client.get(request).await }).await?;
        Ok(reply.key)
    }

    /// Lists a page of the keys with a prefix.
    pub async fn list_keys(&self, request: ListRequest) -> Result<ListReply, ClientError> {
        self.registry(request, |mut client, request| async move { client.list(request).await }).await
    }

    /// Watches the keys with `prefix`, starting at revision `from`. 0 means future changes only.
    pub async fn watch_keys(&self, prefix: impl Into<Bytes>, from: u64) -> Result<Watch, ClientError> {
        let prefix = prefix.into();
        let next = match from {
            0 => {
                let request = ListRequest { prefix: prefix.clone(), limit: 1, ..ListRequest::default() };
                self.list_keys(request).await?.revision + 1
            }
            from => from,
        };
        Ok(Watch { client: self.clone(), prefix, next, stream: None, partial: Vec::new() })
    }

    /// Sets a checkpoint, or removes it, if its version is `expect`; keeps `keep` versions.
    pub async fn set_checkpoint(
        &self,
        name: &str,
        value: Option<Bytes>,
        expect: Option<u64>,
        keep: u32,
        guard: Option<LockHeld>,
    ) -> Result<SetCheckpointReply, ClientError> {
        let operation = self.operation(META);
        let request = SetCheckpointRequest {
            name: name.to_owned(),
            expect,
            value,
            keep,
            guard,
            operation: Some(operation.id()),
        };
        let reply = self
            .checkpoints(request, |mut client, request| async move { client.set_checkpoint(request).await })
            .await?;
        operation.answered();
        Ok(reply)
    }

    /// Reads a checkpoint. Version 0 means that it does not exist.
    pub async fn get_checkpoint(&self, name: &str) -> Result<GetCheckpointReply, ClientError> {
        let request = GetCheckpointRequest { name: name.to_owned() };
        self.checkpoints(request, |mut client, request| async move { client.get_checkpoint(request).await })
            .await
    }

    /// Earlier versions of a checkpoint after version `after`, the oldest first.
    pub async fn checkpoint_history(
        &self,
        name: &str,
        after: u64,
    ) -> Result<Vec<CheckpointVersion>, ClientError> {
        let request = CheckpointHistoryRequest { name: name.to_owned(), after, limit: 0 };
        let call = |mut client: CheckpointsClient<Connection>, request| async move {
            client.checkpoint_history(request).await
        };
        Ok(self.checkpoints(request, call).await?.versions)
    }

    /// Watches the checkpoints under `prefix`, starting at revision `from`. 0 means future changes only.
    pub async fn watch_checkpoints(
        &self,
        prefix: &str,
        from: u64,
    ) -> Result<Watch<WatchCheckpointsReply>, ClientError> {
        let next = match from {
            0 => self.get_checkpoint(prefix).await?.revision + 1,
            from => from,
        };
        Ok(Watch {
            client: self.clone(),
            prefix: prefix.to_owned().into(),
            next,
            stream: None,
            partial: Vec::new(),
        })
    }
}
