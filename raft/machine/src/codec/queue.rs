//! Encoding of the fields of queue commands.

use dolomedes_storage::codec::{Decoder, Encoder};

use super::{DecodeError, Source};
use crate::command::{
    Completion, Consumer, LeaseRef, MessageId, MessageResult, NewMessage, Outcome, PolitenessUpdate,
    PurgeFrom, QueueConfig, QueueState, RequeueFrom,
};

pub(super) fn decode_message(from: &mut Source<'_>) -> Result<NewMessage, DecodeError> {
    Ok(NewMessage {
        key: from.bytes()?,
        priority: from.decoder.u8()?,
        delay_ms: from.decoder.uint()?,
        fingerprint: from.option(|from| from.decoder.u128())?,
        payload: from.bytes()?,
    })
}

/// Flag in an outcome's byte: an attempt number follows. Older results lack it and match any attempt.
const OF_ATTEMPT: u8 = 0x10;

pub(super) fn encode_completion(to: &mut Encoder, completion: &Completion) {
    encode_lease(to, &completion.lease);
    to.list(&completion.results, |to, result| {
        to.uint(result.id.index).uint(result.id.ordinal.into()).uint(result.sequence);
        let kind = match &result.outcome {
            Outcome::Done { .. } => 1,
            Outcome::Retry { .. } => 2,
            Outcome::Dead { .. } => 3,
        };
        match result.attempt {
            0 => to.u8(kind),
            attempt => to.u8(kind | OF_ATTEMPT).uint(attempt.into()),
        };
        match &result.outcome {
            Outcome::Done { units, bytes } => to.uint((*units).into()).uint(*bytes),
            Outcome::Retry { after_ms, reason, free } => to.uint(*after_ms).str(reason).bool(*free),
            Outcome::Dead { reason, units, bytes } => to.str(reason).uint((*units).into()).uint(*bytes),
        };
    });
    to.option(completion.pace.as_ref(), |to, pace| {
        to.uint(pace.hold_ms).uint(pace.delay_ms);
        to.option(pace.note.as_ref(), |to, note| _ = to.bytes(note));
    });
    to.bool(completion.release);
}

pub(super) fn decode_completion(from: &mut Source<'_>) -> Result<Completion, DecodeError> {
    Ok(Completion {
        lease: decode_lease(from)?,
        results: from.list(decode_result)?,
        pace: from.option(|from| {
            Ok(PolitenessUpdate {
                hold_ms: from.decoder.uint()?,
                delay_ms: from.decoder.uint()?,
                note: from.option(Source::bytes)?,
            })
        })?,
        release: from.decoder.bool()?,
    })
}

fn decode_result(from: &mut Source<'_>) -> Result<MessageResult, DecodeError> {
    let id = MessageId { index: from.decoder.uint()?, ordinal: from.decoder.uint32()? };
    let sequence = from.decoder.uint()?;
    let kind = from.decoder.u8()?;
    let attempt = if kind & OF_ATTEMPT == 0 { 0 } else { from.decoder.uint32()? };
    let outcome = match kind & !OF_ATTEMPT {
        1 => Outcome::Done { units: from.decoder.uint32()?, bytes: from.decoder.uint()? },
        2 => Outcome::Retry {
            after_ms: from.decoder.uint()?,
            reason: from.string()?,
            free: from.decoder.bool()?,
        },
        3 => Outcome::Dead {
            reason: from.string()?,
            units: from.decoder.uint32()?,
            bytes: from.decoder.uint()?,
        },
        _ => return Err(from.decoder.error("unknown outcome")),
    };
    Ok(MessageResult { id, attempt, outcome, sequence })
}

pub(super) fn encode_lease(to: &mut Encoder, lease: &LeaseRef) {
    to.bytes(&lease.key).uint(lease.fence);
}

pub(super) fn decode_lease(from: &mut Source<'_>) -> Result<LeaseRef, DecodeError> {
    Ok(LeaseRef { key: from.bytes()?, fence: from.decoder.uint()? })
}

pub(super) fn encode_consumer(to: &mut Encoder, consumer: &Consumer) {
    to.uint(consumer.node).uint(consumer.epoch);
}

pub(super) fn decode_consumer(from: &mut Decoder<'_>) -> Result<Consumer, DecodeError> {
    Ok(Consumer { node: from.uint()?, epoch: from.uint()? })
}

/// Flags in the last byte of a queue's rules. Absent fields take no bytes, so older rules decode unchanged.
const FINISHES: u8 = 1;
const KEY_CONCURRENCY: u8 = 2;
const STRICT: u8 = 4;

/// Also part of a queue's row.
pub fn encode_config(to: &mut Encoder, config: &QueueConfig) {
    to.uint(config.max_attempts.into()).uint(config.max_lost.into()).uint(config.capacity);
    to.uint(config.key_delay_ms).uint(config.retention_ms);
    for budget in [config.unit_budget, config.byte_budget, config.key_unit_budget, config.key_byte_budget] {
        to.option(budget, |to, budget| _ = to.uint(budget));
    }
    let bounded = config.key_concurrency > 0;
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    to.u8(flag(config.finishes, FINISHES) | flag(bounded, KEY_CONCURRENCY) | flag(config.is_strict, STRICT));
    if bounded {
        to.uint(config.key_concurrency);
    }
}

/// Reads what [`encode_config`] wrote.
pub fn decode_config(from: &mut Decoder<'_>) -> Result<QueueConfig, DecodeError> {
    let mut config = QueueConfig {
        max_attempts: from.uint32()?,
        max_lost: from.uint32()?,
        capacity: from.uint()?,
        key_delay_ms: from.uint()?,
        key_concurrency: 0,
        retention_ms: from.uint()?,
        unit_budget: from.option(Decoder::uint)?,
        byte_budget: from.option(Decoder::uint)?,
        key_unit_budget: from.option(Decoder::uint)?,
        key_byte_budget: from.option(Decoder::uint)?,
        finishes: false,
        is_strict: false,
    };
    let parts = from.u8()?;
    if parts & !(FINISHES | KEY_CONCURRENCY | STRICT) != 0 {
        return Err(from.error("the queue rules need a newer release"));
    }
    config.finishes = parts & FINISHES != 0;
    config.is_strict = parts & STRICT != 0;
    if parts & KEY_CONCURRENCY != 0 {
        config.key_concurrency = from.uint()?;
    }
    Ok(config)
}

/// Also part of a queue's row.
pub fn encode_state(state: QueueState) -> u8 {
    match state {
        QueueState::Running => 1,
        QueueState::Paused => 2,
        QueueState::Cancelled => 3,
        QueueState::Finished => 4,
        QueueState::BudgetReached => 5,
    }
}

/// Reads what [`encode_state`] wrote.
pub fn decode_state(from: &mut Decoder<'_>) -> Result<QueueState, DecodeError> {
    Ok(match from.u8()? {
        1 => QueueState::Running,
        2 => QueueState::Paused,
        3 => QueueState::Cancelled,
        4 => QueueState::Finished,
        5 => QueueState::BudgetReached,
        _ => return Err(from.error("unknown queue state")),
    })
}

pub(super) fn encode_purge(from: PurgeFrom) -> u8 {
    match from {
        PurgeFrom::Ready => 1,
        PurgeFrom::Delayed => 2,
        PurgeFrom::Dead => 3,
        PurgeFrom::Done => 4,
    }
}

pub(super) fn decode_purge(from: &mut Decoder<'_>) -> Result<PurgeFrom, DecodeError> {
    Ok(match from.u8()? {
        1 => PurgeFrom::Ready,
        2 => PurgeFrom::Delayed,
        3 => PurgeFrom::Dead,
        4 => PurgeFrom::Done,
        _ => return Err(from.error("unknown purge target")),
    })
}

pub(super) fn encode_requeue(to: &mut Encoder, from: RequeueFrom) {
    match from {
        RequeueFrom::Done { at, id } => to.u8(0).uint(at).uint(id.index).uint(id.ordinal.into()),
        RequeueFrom::Dead { id } => to.u8(1).uint(id.index).uint(id.ordinal.into()),
    };
}

pub(super) fn decode_requeue(from: &mut Decoder<'_>) -> Result<RequeueFrom, DecodeError> {
    let done_at = match from.u8()? {
        0 => Some(from.uint()?),
        1 => None,
        _ => return Err(from.error("unknown requeue cursor")),
    };
    let id = MessageId { index: from.uint()?, ordinal: from.uint32()? };
    Ok(match done_at {
        Some(at) => RequeueFrom::Done { at, id },
        None => RequeueFrom::Dead { id },
    })
}
