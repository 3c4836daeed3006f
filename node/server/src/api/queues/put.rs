//! Putting messages into a queue.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, NewMessage, PutStatus, Reply},
    group::Group,
};
use tonic::Status;

use super::{
    super::{submit, unexpected},
    names::own_queue,
};
use crate::service::Wakes;

const DEFAULT_PRIORITY: u32 = 5;

pub(super) async fn put(
    group: &Group,
    request: v1::PutRequest,
    wakes: &Wakes,
) -> Result<v1::PutReply, Status> {
    let queue = own_queue(group, &request.queue).await?;
    let mut messages = Vec::with_capacity(request.messages.len());
    for (n, message) in request.messages.into_iter().enumerate() {
        let fingerprint = match message.dedup_id.len() {
            0 => None,
            16 => <[u8; 16]>::try_from(message.dedup_id.as_ref()).ok().map(u128::from_be_bytes),
            other => {
                return Err(Status::invalid_argument(format!(
                    "dedup_id of message {n} has {other} bytes; expected 16 or none"
                )));
            }
        };
        let priority = message.priority.unwrap_or(DEFAULT_PRIORITY);
        messages.push(NewMessage {
            key: if message.key.is_empty() { wakes.own_key() } else { message.key },
            // Stays out of range, so that only this message is rejected.
            priority: u8::try_from(priority).unwrap_or(u8::MAX),
            delay_ms: message.delay_ms,
            fingerprint,
            payload: message.payload,
        });
    }
    let reply = submit(group, Command::Put { queue, messages }, request.operation).await?;
    let Reply::Put(statuses) = reply else { return Err(unexpected(&reply)) };
    wakes.wake(group.number(), queue);
    let status = |status| match status {
        PutStatus::Accepted => v1::PutStatus::Accepted,
        PutStatus::Duplicate => v1::PutStatus::Duplicate,
        PutStatus::Full => v1::PutStatus::Full,
        PutStatus::Invalid => v1::PutStatus::Invalid,
    };
    Ok(v1::PutReply { statuses: statuses.into_iter().map(|one| status(one) as i32).collect() })
}
