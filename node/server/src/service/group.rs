//! Writes and reads of a Raft group that this node leads.

use std::time::Duration;

use dolomedes_raft::{
    command::{ClientId, Command, Refusal, Reply},
    group::Group,
    machine::read::State,
};

use super::Error;

/// How long a call waits for a leader to be known.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stream outlasts the loss of its quorum, so that a busy moment does not end it.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Identifies a request, so that it is applied once however often it is sent.
#[derive(Clone, Copy)]
pub(crate) struct Operation {
    pub client: ClientId,
    pub sequence: u64,
    /// Whether it is one of the client's first operations, which register the client.
    pub is_opening: bool,
}

/// Submits `command`, as an idempotent request if there is an `operation`. A refusal is an error.
pub(crate) async fn submit(
    group: &Group,
    command: Command,
    operation: Option<Operation>,
) -> Result<Reply, Error> {
    let Some(Operation { client, sequence, is_opening }) = operation else {
        return apply(group, command).await;
    };
    let command = Command::Once { client, sequence, command: Box::new(command) };
    if !is_opening {
        return apply(group, command).await;
    }

    match apply(group, command.clone()).await {
        Err(Error::Refused(Refusal::NoClient(_))) => {
            apply(group, Command::OpenClient { client }).await?;
            apply(group, command).await
        }
        result => result,
    }
}

async fn apply(group: &Group, command: Command) -> Result<Reply, Error> {
    match group.submit(command).await? {
        Reply::Refused(refusal) => Err(refusal.into()),
        reply => Ok(reply),
    }
}

/// Performs a linearizable read.
pub(crate) async fn read<T: Send + 'static>(
    group: &Group,
    read: impl FnOnce(&State<'_>) -> dolomedes_storage::Result<T> + Send + 'static,
) -> Result<T, Error> {
    group.linearizable().await?;
    read_replica(group, read).await
}

/// Reads what this node has applied.
pub(crate) async fn read_replica<T: Send + 'static>(
    group: &Group,
    read: impl FnOnce(&State<'_>) -> dolomedes_storage::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let group = group.clone();
    let reading = tokio::task::spawn_blocking(move || {
        group.view(|reader, generation| read(&State::new(reader, group.number(), generation).at(group.now())))
    });
    Ok(reading.await.map_err(|_| Error::unavailable("the node is stopping"))??)
}

/// Returns the error for a long-lived call once this node has lost the group's leadership, or has been without its quorum for
/// [`QUORUM_TIMEOUT`]. A leader that is cut off does not learn of its successor, so its streams would just fall silent.
pub(crate) async fn deposed(group: &Group) -> Error {
    let mut status = group.watch();
    loop {
        if status.wait_for(|status| !status.heard).await.is_err() {
            return Error::unavailable("this node is stopping; resume on another member");
        }
        let settled = async {
            status.wait_for(|status| status.heard || !status.leads).await.is_ok_and(|status| status.leads)
        };
        match tokio::time::timeout(QUORUM_TIMEOUT, settled).await {
            Ok(true) => {}
            Ok(false) => {
                return Error::unavailable("this node is no longer the leader; resume on any member");
            }
            Err(_) => {
                return Error::unavailable(
                    "this node has lost contact with its quorum; resume on another member",
                );
            }
        }
    }
}
