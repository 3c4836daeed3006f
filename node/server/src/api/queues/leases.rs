//! The Claim, Renew and Complete calls.

use std::time::Duration;

use dolomedes_netproto::{backoff::Backoff, wire::v1};
use dolomedes_raft::{
    command::{
        Claimed, Command, Completion, CompletionVerdict, Grant, LeaseRef, MakeStrict, Message, MessageId,
        MessageResult, Outcome, PolitenessUpdate, Reply,
    },
    group::Group,
};
use tokio::time::Instant;
use tonic::Status;

use super::{
    super::{submit, unexpected},
    Api,
    consumers::inside,
    names::{check_own, named_queue, queue_id},
    or,
    rules::parsed,
};
use crate::service::Wakes;

const DEFAULT_LEASE_MS: u64 = 60_000;

/// Longest wait of one Claim.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(30);

/// Maximum keys per claim.
const MAX_KEYS: u32 = 4_096;

const MAX_PER_KEY: u32 = 4_096;

/// Polling interval of a waiting claim that is not notified.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait between two attempts of a message.
const MAX_RETRY_MS: u64 = 3_600_000;

/// Bytes of keys and payloads at which a claim ends. The rest of a default client's 4 MiB is for the last message (64 KiB),
/// and for the other fields of 16,384 messages and 4,096 grants (at most 40 and 50 bytes each).
const CLAIM_BYTES: u32 = 3 << 20;

pub(super) async fn claim(
    api: &Api,
    group: &Group,
    request: v1::ClaimRequest,
) -> Result<v1::ClaimReply, Status> {
    check_own(&request.queue)?;
    let named = named_queue(group, &request.queue).await?;
    let queue = named.id;
    // Here and not at its creation, so that the queues of earlier releases become strict too.
    if !named.config.is_strict && api.node.cluster_version() >= MakeStrict::SINCE {
        submit(group, Command::MakeStrict(MakeStrict { queue }), None).await?;
    }

    let consumer = inside(queue, request.consumer)?;
    let (keys, per_key) = (request.keys.clamp(1, MAX_KEYS), request.per_key.clamp(1, MAX_PER_KEY));
    let ttl_ms = or(request.lease_ms, DEFAULT_LEASE_MS);
    let command = Command::ClaimBounded { queue, consumer, keys, per_key, ttl_ms, bytes: CLAIM_BYTES };
    let end = Instant::now() + Duration::from_millis(request.wait_ms).min(MAX_WAIT);
    // Without a notifier the claim only polls.
    let wake = api.wakes.of(group.number(), queue).unwrap_or_default();
    loop {
        let mut woken = std::pin::pin!(wake.notified());
        // Registered before the claim, so that no notification is missed. Use `enable` and not a manual poll: an early
        // wake could complete the future, which must not be polled again.
        woken.as_mut().enable();
        let reply = submit(group, command.clone(), None).await?;
        let Reply::Claimed(Claimed { grants, next_due_ms, .. }) = reply else {
            return Err(unexpected(&reply));
        };
        if !grants.is_empty() || Instant::now() >= end {
            return Ok(v1::ClaimReply { grants: grants.into_iter().map(grant).collect() });
        }
        let due = Duration::from_millis(next_due_ms.unwrap_or(u64::MAX).max(1)).min(RECHECK_INTERVAL);
        let until = end.min(Instant::now() + due);
        tokio::select! {
            () = woken => {}
            () = tokio::time::sleep_until(until) => {}
        }
    }
}

pub(super) async fn renew(group: &Group, request: v1::RenewRequest) -> Result<v1::RenewReply, Status> {
    let queue = queue_id(group, &request.queue).await?;
    let command = Command::Renew {
        queue,
        consumer: inside(queue, request.consumer)?,
        leases: request.leases.into_iter().map(lease).collect(),
        ttl_ms: or(request.lease_ms, DEFAULT_LEASE_MS),
    };
    let reply = submit(group, command, None).await?;
    let Reply::Renewed(stands) = reply else { return Err(unexpected(&reply)) };
    Ok(v1::RenewReply { stands })
}

pub(super) async fn complete(
    group: &Group,
    request: v1::CompleteRequest,
    wakes: &Wakes,
) -> Result<v1::CompleteReply, Status> {
    check_own(&request.queue)?;
    let named = named_queue(group, &request.queue).await?;
    let (queue, delay_ms) = (named.id, named.config.key_delay_ms);
    let retry_ms = parsed(named.spec.as_ref()).retry_ms;
    let mut completions = Vec::with_capacity(request.completions.len());
    for completion in request.completions {
        let lease = completion.lease.ok_or_else(|| Status::invalid_argument("a completion has no lease"))?;
        let mut results = Vec::with_capacity(completion.results.len());
        for result in completion.results {
            results.push(message_result(result, retry_ms)?);
        }
        let hold_ms = completion.hold_ms.unwrap_or(0).max(delay_ms);
        completions.push(Completion {
            lease: self::lease(lease),
            results,
            // Sent every time, so that keys adopt changed queue rules.
            pace: Some(PolitenessUpdate { hold_ms, delay_ms, note: None }),
            release: completion.release,
        });
    }
    let command = Command::Complete {
        queue,
        consumer: inside(queue, request.consumer)?,
        completions,
        released_upto: 0,
    };
    let reply = submit(group, command, request.operation).await?;
    let Reply::Completed(verdicts) = reply else { return Err(unexpected(&reply)) };
    wakes.wake(group.number(), queue);
    let verdict = |verdict: CompletionVerdict| v1::Verdict { accepted: verdict.accepted, dead: verdict.dead };
    Ok(v1::CompleteReply { verdicts: verdicts.into_iter().map(verdict).collect() })
}

fn message_result(result: v1::Result, retry_ms: u64) -> Result<MessageResult, Status> {
    let id = result.id.ok_or_else(|| Status::invalid_argument("a result has no message id"))?;
    let outcome = match result.outcome {
        Some(v1::result::Outcome::Done(_)) => Outcome::Done { units: 1, bytes: 0 },
        Some(v1::result::Outcome::Retry(retry)) => {
            let after_ms = retry.after_ms.unwrap_or_else(|| match retry.untried {
                true => 0,
                false => spread(
                    tripled(retry_ms, result.attempt),
                    id.index ^ u64::from(id.ordinal).rotate_left(32),
                ),
            });
            Outcome::Retry { after_ms, reason: retry.reason, free: retry.untried }
        }
        Some(v1::result::Outcome::Dead(dead)) => Outcome::Dead { reason: dead.reason, units: 0, bytes: 0 },
        None => return Err(Status::invalid_argument("a result has no outcome")),
    };
    let id = MessageId { index: id.index, ordinal: id.ordinal };
    // The API never redelivers a message under the same lease, so the attempt need not be checked.
    Ok(MessageResult { id, attempt: 0, outcome, sequence: 0 })
}

/// The wait after attempt number `attempt`: 2, 6, 18 … seconds with the usual rules.
fn tripled(first_ms: u64, attempt: u32) -> u64 {
    Backoff::from_millis(first_ms, MAX_RETRY_MS).with_factor(3).delay_ms(attempt.saturating_sub(1))
}

/// Adds up to 20% of jitter, so that messages that failed together are not retried together.
fn spread(wait_ms: u64, salt: u64) -> u64 {
    let fifth = wait_ms / 5;
    let mixed = salt.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29);
    wait_ms - fifth + mixed % (2 * fifth + 1)
}

fn grant(grant: Grant) -> v1::Grant {
    let message = |message: Message| {
        let (traceparent, payload) = crate::observe::split_payload(message.payload);
        v1::Message {
            id: Some(v1::MessageId { index: message.id.index, ordinal: message.id.ordinal }),
            attempt: message.attempt,
            priority: message.priority.into(),
            payload,
            traceparent,
        }
    };
    v1::Grant {
        lease: Some(v1::Lease { key: grant.lease.key, fence: grant.lease.fence }),
        lease_ms: grant.ttl_ms,
        messages: grant.messages.into_iter().map(message).collect(),
        ready_left: grant.ready_left,
    }
}

fn lease(lease: v1::Lease) -> LeaseRef {
    LeaseRef { key: lease.key, fence: lease.fence }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_are_2_6_and_18_seconds_and_vary_by_a_fifth() {
        for (attempt, wait) in [(1, 2_000), (2, 6_000), (3, 18_000), (50, MAX_RETRY_MS)] {
            assert_eq!(tripled(2_000, attempt), wait);
            let waits: Vec<u64> = (0..1_000).map(|salt| spread(wait, salt)).collect();
            assert!(waits.iter().all(|one| *one >= wait * 4 / 5 && *one <= wait * 6 / 5));
            assert!(waits.iter().any(|one| *one < wait) && waits.iter().any(|one| *one > wait));
        }
        assert_eq!(spread(0, 17), 0);
    }
}
