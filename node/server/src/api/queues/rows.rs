//! Paged and incremental calls: Pending, Peek, Dead, Replay and Purge.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, MessageId, PurgeFrom, QueueId, Reply},
    group::Group,
    machine::limits::REDRIVE_VISITS,
};
use tonic::Status;

use super::{
    super::{page, read, submit, unexpected},
    consumers::{outside, worker},
    names::{own_queue, queue_id},
    or,
};
use crate::service::Wakes;

/// Maximum rows per page.
pub(super) const MAX_ROWS: u32 = 1_000;
/// Default number of messages of a peek.
const PEEKED: u64 = 10;
/// Default number of messages per replay or purge call.
const STEP: u64 = 10_000;

pub(super) async fn pending(group: Group, request: v1::PendingRequest) -> Result<v1::PendingReply, Status> {
    let queue = queue_id(&group, &request.queue).await?;
    let limit = or(request.limit.into(), u64::from(MAX_ROWS)).min(MAX_ROWS.into()) as usize;
    let after = match request.after {
        None => None,
        Some(v1::PendingMessage { id: Some(id), key, .. }) => Some((key, message_id(id))),
        Some(_) => return Err(Status::invalid_argument("`after` has no id")),
    };
    let clock = group.clone();
    let messages = read(&group, move |state| {
        let after = after.as_ref().map(|(key, id)| (&key[..], *id));
        let found = match request.consumer {
            None => state.pending(queue, after, limit)?,
            Some(number) => state.pending_of(queue, worker(queue, number), after, limit)?,
        };
        // The applied log time lags while the group is idle.
        let passed = clock.now().saturating_sub(state.log_time()?);
        let told = found.into_iter().map(|message| v1::PendingMessage {
            id: Some(v1::MessageId { index: message.id.index, ordinal: message.id.ordinal }),
            key: message.key,
            consumer: Some(outside(queue, message.consumer)),
            fence: message.fence,
            idle_ms: message.idle_ms.saturating_add(passed),
            left_ms: message.left_ms.saturating_sub(passed),
            attempts: message.attempts,
            priority: message.priority.into(),
        });
        Ok(told.collect())
    });
    Ok(v1::PendingReply { messages: messages.await? })
}

pub(super) async fn peek(group: Group, request: v1::PeekRequest) -> Result<v1::PeekReply, Status> {
    let queue = own_queue(&group, &request.queue).await?;
    let limit = or(request.limit.into(), PEEKED).min(MAX_ROWS.into()) as usize;
    let page = read(&group, move |state| {
        let mut waiting = state.waiting(queue, limit)?.into_iter().map(|found| {
            let (traceparent, payload) = crate::observe::split_payload(found.payload);
            let id = Some(v1::MessageId { index: found.id.index, ordinal: found.id.ordinal });
            let (attempt, priority) = (found.attempts.saturating_add(1), found.priority.into());
            let message = Some(v1::Message { id, attempt, priority, payload, traceparent });
            v1::WaitingMessage { message, key: found.key, due_ms: found.due_ms }
        });
        page::fill(limit, |_, count| Ok(waiting.by_ref().take(count).collect()))
    });
    Ok(v1::PeekReply { messages: page.await?.items })
}

pub(super) async fn dead(group: Group, request: v1::DeadRequest) -> Result<v1::DeadReply, Status> {
    let queue = queue_id(&group, &request.queue).await?;
    let limit = or(request.limit.into(), u64::from(MAX_ROWS)).min(MAX_ROWS.into()) as usize;
    let page = read(&group, move |state| {
        page::fill(limit, |last: Option<&v1::DeadLetter>, count| {
            let after = last.map_or(request.after, |last| last.id).map(message_id);
            let letters = state.dead_letters(queue, after, count)?.into_iter();
            let letters = letters.map(|letter| v1::DeadLetter {
                id: Some(v1::MessageId { index: letter.id.index, ordinal: letter.id.ordinal }),
                key: letter.key,
                reason: letter.reason,
                attempts: letter.attempts,
                payload: crate::observe::split_payload(letter.payload).1,
            });
            Ok(letters.collect())
        })
    });
    Ok(v1::DeadReply { letters: page.await?.items })
}

/// Where a redrive starts, in a queue with more dead letters than one command searches.
pub(super) async fn redrive_start(
    group: &Group,
    queue: QueueId,
    request: &v1::RedriveRequest,
) -> Result<Option<MessageId>, Status> {
    let (key, reason) = (request.key.clone(), request.reason.clone());
    read(group, move |state| {
        if state.queue(queue)?.is_none_or(|info| info.counters.dead <= REDRIVE_VISITS as u64) {
            return Ok(None);
        }
        state.first_to_redrive(queue, key.as_deref(), reason.as_deref())
    })
    .await
}

pub(super) async fn replay(
    group: &Group,
    request: v1::ReplayRequest,
    wakes: &Wakes,
) -> Result<v1::ReplayReply, Status> {
    let queue = own_queue(group, &request.queue).await?;
    let command = Command::Replay {
        queue,
        key: request.key,
        from: request.from.map_or(MessageId { index: 0, ordinal: 0 }, message_id),
        within_ms: request.within_ms,
        after: (!request.after.is_empty()).then_some(request.after),
        limit: step(request.limit),
    };
    let reply = submit(group, command, request.operation).await?;
    let Reply::Replayed { moved, next } = reply else { return Err(unexpected(&reply)) };
    wakes.wake(group.number(), queue);
    Ok(v1::ReplayReply { replayed: moved, next: next.unwrap_or_default() })
}

pub(super) async fn purge(group: Group, request: v1::PurgeRequest) -> Result<v1::PurgeReply, Status> {
    let from = match request.from() {
        v1::PurgeFrom::Ready => PurgeFrom::Ready,
        v1::PurgeFrom::Delayed => PurgeFrom::Delayed,
        v1::PurgeFrom::Dead => PurgeFrom::Dead,
        v1::PurgeFrom::Done => PurgeFrom::Done,
        v1::PurgeFrom::Unspecified => {
            return Err(Status::invalid_argument(
                "`from` is required; set it to READY, DELAYED, DEAD or DONE",
            ));
        }
    };
    let command = Command::Purge {
        queue: own_queue(&group, &request.queue).await?,
        from,
        key: request.key,
        after: (!request.after.is_empty()).then_some(request.after),
        limit: step(request.limit),
    };
    let reply = submit(&group, command, request.operation).await?;
    let Reply::Purged { moved, next } = reply else { return Err(unexpected(&reply)) };
    Ok(v1::PurgeReply { purged: moved, next: next.unwrap_or_default() })
}

fn step(limit: u32) -> u32 {
    u32::try_from(or(limit.into(), STEP)).unwrap_or(u32::MAX)
}

fn message_id(id: v1::MessageId) -> MessageId {
    MessageId { index: id.index, ordinal: id.ordinal }
}
