//! Commands and reads that a node forwards to a group's leader: their types, execution and encoding.

use bytes::Bytes;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use futures_util::FutureExt as _;
use prost::Message as _;

use crate::{
    codec::{
        decode_config, decode_entry, decode_kind, decode_reply, decode_state, encode_commands, encode_config,
        encode_kind, encode_reply, encode_state,
    },
    command::{
        Claimed, Command, Consumer, Counters, Reply, TokenHash,
        placement::Placement,
        shards::{self, Query, Report},
        streams,
    },
    group::{Group, SubmitError, Woken, WriteBarrier},
    machine::read::{ConsumerInfo, Outlook, QueueInfo, State, TokenInfo},
};

/// Maximum number of queues in a response.
const MAX_QUEUES: usize = 4_096;

/// A request for a group's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ForwardedRequest {
    /// Submits a command.
    Submit(Box<Command>),
    /// Lists the queues with this name prefix, sorted by name.
    Queues(String),
    /// Reads a queue's counters and spec.
    Queue(String),
    /// Reads a consumer's receipt.
    Consumer(u64),
    /// Looks up an unexpired token by hash.
    Token(TokenHash),
    /// Sets a write barrier.
    WriteBarrier,
    /// Lifts a write barrier.
    LiftBarrier(WriteBarrier),
    /// The value of a checkpoint.
    Checkpoint(String),
    /// The placement settings.
    Placement,
    /// See [`Group::excluded_at`].
    ExcludedAt(u64),
    /// See [`State::delivered_upto`].
    Delivered(u64),
    /// See [`State::shard_report`].
    Shards(Query),
    /// See [`State::outlooks`].
    Outlooks(String),
    /// A command that can wait; see [`Group::submit_as`].
    SubmitLater(Box<Command>),
    /// The version and value of a checkpoint.
    VersionedCheckpoint(String),
    /// Operations on streams that write nothing. The response is their reply.
    ReadStreams(streams::Batch),
    /// See [`Group::woken`].
    Woken(u64),
}

/// The leader's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ForwardedResponse {
    /// The state machine's reply.
    Reply(Box<Reply>),
    /// To [`ForwardedRequest::Queues`].
    Queues(Vec<QueueInfo>),
    /// To [`ForwardedRequest::Queue`].
    Queue(Option<Box<(QueueInfo, Bytes)>>),
    /// To [`ForwardedRequest::Consumer`].
    Consumer(Option<ConsumerInfo>),
    /// To [`ForwardedRequest::Token`].
    Token(Option<TokenInfo>),
    /// To [`ForwardedRequest::WriteBarrier`].
    Held(WriteBarrier),
    /// To [`ForwardedRequest::LiftBarrier`]: whether the barrier held until now.
    LiftBarrier(bool),
    /// To [`ForwardedRequest::Checkpoint`].
    Checkpoint(Option<Bytes>),
    /// To [`ForwardedRequest::Placement`].
    Placement(Box<Placement>),
    /// To [`ForwardedRequest::ExcludedAt`].
    ExcludedAt(Option<u64>),
    /// To [`ForwardedRequest::Delivered`].
    Delivered(u64),
    /// To [`ForwardedRequest::Shards`].
    Shards(Box<Report>),
    /// To [`ForwardedRequest::Outlooks`], with the applied index at which they were read.
    Outlooks(u64, Vec<Outlook>),
    /// To [`ForwardedRequest::VersionedCheckpoint`].
    VersionedCheckpoint(Option<(u64, Bytes)>),
    /// To [`ForwardedRequest::Woken`].
    Woken(Woken),
}

impl ForwardedRequest {
    /// Executes the request, or fails with [`SubmitError::NotLeader`]. Reads are linearizable.
    pub(super) async fn answer(self, group: &Group) -> Result<ForwardedResponse, SubmitError> {
        let can_wait = matches!(self, Self::SubmitLater(_));
        match self {
            Self::Submit(mut command) | Self::SubmitLater(mut command) => {
                command.set_wall_time(group.wall_ms());
                // A former leader may be wrong, which costs its caller one more poll.
                let leads = group.watch().borrow().leads;
                if leads && let Some(claimed) = empty_claim(group, &command).await {
                    return Ok(ForwardedResponse::Reply(Box::new(Reply::Claimed(claimed))));
                }
                return group
                    .submit_as(*command, can_wait)
                    .await
                    .map(|reply| ForwardedResponse::Reply(Box::new(reply)));
            }
            // Boxed to keep the callers' future types within the compiler's recursion limit.
            Self::WriteBarrier => return group.set_barrier().boxed().await.map(ForwardedResponse::Held),
            Self::LiftBarrier(hold) => {
                return group.lift_barrier(hold).boxed().await.map(ForwardedResponse::LiftBarrier);
            }
            Self::Woken(index) => return group.woken(index).boxed().await.map(ForwardedResponse::Woken),
            Self::ExcludedAt(node) => {
                return group.excluded_at(node).boxed().await.map(ForwardedResponse::ExcludedAt);
            }
            _ => {}
        }
        group.linearizable().await?;
        self.read(group).await
    }

    /// Executes a read on the local replica as it is.
    pub(super) async fn read(self, group: &Group) -> Result<ForwardedResponse, SubmitError> {
        let (number, reading, now) = (group.number(), group.clone(), group.now());
        let read = move || {
            reading.view_at(|reader, generation, applied| {
                let state = State::new(reader, number, generation).at(now);
                Ok(match &self {
                    Self::Submit(_)
                    | Self::SubmitLater(_)
                    | Self::WriteBarrier
                    | Self::LiftBarrier(_)
                    | Self::Woken(_)
                    | Self::ExcludedAt(_) => None,
                    Self::ReadStreams(batch) => {
                        Some(ForwardedResponse::Reply(Box::new(Reply::Streams(state.streams(batch)?))))
                    }
                    Self::Placement => Some(ForwardedResponse::Placement(Box::new(state.placement()?))),
                    Self::Delivered(worker) => {
                        Some(ForwardedResponse::Delivered(state.delivered_upto(*worker)?))
                    }
                    Self::Shards(query) => {
                        Some(ForwardedResponse::Shards(Box::new(state.shard_report(query, now)?)))
                    }
                    Self::Queues(prefix) => {
                        Some(ForwardedResponse::Queues(state.queues_named(prefix, MAX_QUEUES)?))
                    }
                    Self::Outlooks(prefix) => {
                        Some(ForwardedResponse::Outlooks(applied, state.outlooks(prefix)?))
                    }
                    Self::Queue(name) => {
                        let found = match state.queue_by_name(name)? {
                            Some(queue) => state.queue(queue)?.zip(state.spec(queue)?),
                            None => None,
                        };
                        Some(ForwardedResponse::Queue(found.map(Box::new)))
                    }
                    Self::Consumer(worker) => Some(ForwardedResponse::Consumer(state.consumer(*worker)?)),
                    Self::Checkpoint(name) => {
                        Some(ForwardedResponse::Checkpoint(state.checkpoint(name)?.map(|found| found.value)))
                    }
                    Self::VersionedCheckpoint(name) => {
                        let found = state.checkpoint(name)?.map(|found| (found.version, found.value));
                        Some(ForwardedResponse::VersionedCheckpoint(found))
                    }
                    Self::Token(hash) => {
                        let in_time = |token: &TokenInfo| token.expires_at.is_none_or(|end| end > now);
                        Some(ForwardedResponse::Token(state.token(hash)?.filter(in_time)))
                    }
                })
            })
        };
        // A storage error ends the node, so the caller sees a closed group.
        match tokio::task::spawn_blocking(read).await {
            Ok(Ok(Some(response))) => Ok(response),
            Ok(Ok(None)) | Err(_) => Err(SubmitError::Closed),
            Ok(Err(error)) => {
                tracing::error!(%error, group = number, "cannot read the group's state");
                Err(SubmitError::Closed)
            }
        }
    }
}

/// The reply to a claim that would get nothing from the local replica. It needs no log entry.
pub(super) async fn empty_claim(group: &Group, command: &Command) -> Option<Claimed> {
    if !matches!(command, Command::Claim { more, .. } if more.is_empty()) {
        return None;
    }
    let group = group.clone();
    let command = command.clone();
    let read = move || {
        group.view(|reader, generation| {
            State::new(reader, group.number(), generation).at(group.now()).empty_claim(&command)
        })
    };
    tokio::task::spawn_blocking(read).await.ok()?.ok()?
}

pub(super) fn put_request(to: &mut Encoder, request: &ForwardedRequest) {
    match request {
        ForwardedRequest::Submit(command) => {
            to.u8(1).bytes(&encode_commands(0, std::slice::from_ref(command)))
        }
        ForwardedRequest::Queues(prefix) => to.u8(2).str(prefix),
        ForwardedRequest::Queue(name) => to.u8(3).str(name),
        ForwardedRequest::Consumer(worker) => to.u8(4).uint(*worker),
        ForwardedRequest::Token(hash) => to.u8(5).raw(hash),
        ForwardedRequest::WriteBarrier => to.u8(6),
        ForwardedRequest::LiftBarrier(hold) => put_barrier(to.u8(7), hold),
        ForwardedRequest::Checkpoint(name) => to.u8(8).str(name),
        ForwardedRequest::Placement => to.u8(9),
        ForwardedRequest::ExcludedAt(node) => to.u8(10).uint(*node),
        ForwardedRequest::Delivered(worker) => to.u8(11).uint(*worker),
        ForwardedRequest::Shards(query) => to.u8(12).bytes(&query.encode_to_vec()),
        ForwardedRequest::Outlooks(prefix) => to.u8(13).str(prefix),
        ForwardedRequest::SubmitLater(command) => {
            to.u8(14).bytes(&encode_commands(0, std::slice::from_ref(command)))
        }
        ForwardedRequest::VersionedCheckpoint(name) => to.u8(15).str(name),
        ForwardedRequest::ReadStreams(batch) => to.u8(16).bytes(&batch.encode_to_vec()),
        ForwardedRequest::Woken(index) => to.u8(17).uint(*index),
    };
}

pub(super) fn request(from: &mut Decoder<'_>) -> Result<ForwardedRequest, DecodeError> {
    Ok(match from.u8()? {
        1 => ForwardedRequest::Submit(take_command(from)?),
        2 => ForwardedRequest::Queues(from.str()?.to_owned()),
        3 => ForwardedRequest::Queue(from.str()?.to_owned()),
        4 => ForwardedRequest::Consumer(from.uint()?),
        5 => ForwardedRequest::Token(hash(from)?),
        6 => ForwardedRequest::WriteBarrier,
        7 => ForwardedRequest::LiftBarrier(hold(from)?),
        8 => ForwardedRequest::Checkpoint(from.str()?.to_owned()),
        9 => ForwardedRequest::Placement,
        10 => ForwardedRequest::ExcludedAt(from.uint()?),
        11 => ForwardedRequest::Delivered(from.uint()?),
        12 => {
            ForwardedRequest::Shards(Query::decode(from.bytes()?).map_err(|_| from.error("malformed query"))?)
        }
        13 => ForwardedRequest::Outlooks(from.str()?.to_owned()),
        14 => ForwardedRequest::SubmitLater(take_command(from)?),
        15 => ForwardedRequest::VersionedCheckpoint(from.str()?.to_owned()),
        16 => ForwardedRequest::ReadStreams(
            streams::Batch::decode(from.bytes()?).map_err(|_| from.error("malformed batch"))?,
        ),
        17 => ForwardedRequest::Woken(from.uint()?),
        _ => return Err(from.error("unknown forwarded request type")),
    })
}

fn take_command(from: &mut Decoder<'_>) -> Result<Box<Command>, DecodeError> {
    let entry = decode_entry(Bytes::copy_from_slice(from.bytes()?))?;
    match <[Command; 1]>::try_from(entry.commands) {
        Ok([command]) => Ok(Box::new(command)),
        Err(_) => Err(from.error("one command is expected")),
    }
}

fn put_barrier<'a>(to: &'a mut Encoder, hold: &WriteBarrier) -> &'a mut Encoder {
    to.uint(hold.term).uint(hold.number).uint(hold.applied)
}

fn hold(from: &mut Decoder<'_>) -> Result<WriteBarrier, DecodeError> {
    Ok(WriteBarrier { term: from.uint()?, number: from.uint()?, applied: from.uint()? })
}

pub(super) fn put_response(to: &mut Encoder, response: &Result<ForwardedResponse, SubmitError>) {
    match response {
        Ok(ForwardedResponse::Reply(reply)) => _ = to.u8(1).bytes(&encode_reply(reply)),
        Ok(ForwardedResponse::Queues(queues)) => _ = to.u8(2).list(queues, put_info),
        Ok(ForwardedResponse::Queue(found)) => {
            to.u8(3).option(found.as_ref(), |to, found| {
                put_info(to, &found.0);
                to.bytes(&found.1);
            });
        }
        Ok(ForwardedResponse::Consumer(found)) => {
            to.u8(4).option(found.as_ref(), |to, found| {
                to.uint(found.consumer.node).uint(found.consumer.epoch);
                to.uint(found.judged_upto).uint(found.released_upto);
                to.list(&found.refused, |to, refused| _ = to.uint(*refused));
            });
        }
        Ok(ForwardedResponse::Token(found)) => {
            to.u8(5).option(found.as_ref(), |to, found| {
                to.raw(&found.hash).u8(encode_kind(found.kind)).str(&found.label).uint(found.made_at);
                to.option(found.expires_at, |to, end| _ = to.uint(end));
                to.option(found.uses_left, |to, uses| _ = to.uint(uses.into()));
            });
        }
        Ok(ForwardedResponse::Held(hold)) => _ = put_barrier(to.u8(6), hold),
        Ok(ForwardedResponse::LiftBarrier(stood)) => _ = to.u8(7).bool(*stood),
        Ok(ForwardedResponse::Checkpoint(value)) => {
            _ = to.u8(8).option(value.as_ref(), |to, value| _ = to.bytes(value))
        }
        Ok(ForwardedResponse::Placement(placement)) => _ = to.u8(15).bytes(&placement.encode_to_vec()),
        Ok(ForwardedResponse::ExcludedAt(index)) => {
            _ = to.u8(16).option(*index, |to, index| _ = to.uint(index))
        }
        Ok(ForwardedResponse::Delivered(upto)) => _ = to.u8(17).uint(*upto),
        Ok(ForwardedResponse::Shards(report)) => _ = to.u8(18).bytes(&report.encode_to_vec()),
        Ok(ForwardedResponse::Outlooks(applied, outlooks)) => {
            to.u8(19).uint(*applied).list(outlooks, |to, outlook| {
                put_info(to, &outlook.info);
                to.option(outlook.due_ms, |to, due_ms| _ = to.uint(due_ms));
                to.uint(outlook.refreshes).bool(outlook.reached_nothing);
            });
        }
        Ok(ForwardedResponse::VersionedCheckpoint(found)) => {
            to.u8(20).option(found.as_ref(), |to, (version, value)| _ = to.uint(*version).bytes(value));
        }
        Ok(ForwardedResponse::Woken(woken)) => _ = to.u8(21).bytes(&woken.encode_to_vec()),
        Err(SubmitError::Closed) => _ = to.u8(10),
        Err(SubmitError::NotLeader { leader }) => {
            to.u8(11).option(*leader, |to, leader| _ = to.uint(leader));
        }
        Err(SubmitError::Unknown) => _ = to.u8(12),
        Err(SubmitError::Overloaded) => _ = to.u8(13),
        Err(SubmitError::TooLarge { bytes }) => _ = to.u8(14).uint(*bytes as u64),
    }
}

pub(super) fn response(
    from: &mut Decoder<'_>,
) -> Result<Result<ForwardedResponse, SubmitError>, DecodeError> {
    Ok(Ok(match from.u8()? {
        1 => ForwardedResponse::Reply(Box::new(decode_reply(Bytes::copy_from_slice(from.bytes()?))?)),
        2 => ForwardedResponse::Queues(from.list(info)?),
        3 => ForwardedResponse::Queue(from.option(|from| {
            let found = info(from)?;
            Ok(Box::new((found, Bytes::copy_from_slice(from.bytes()?))))
        })?),
        4 => ForwardedResponse::Consumer(from.option(|from| {
            Ok(ConsumerInfo {
                consumer: Consumer { node: from.uint()?, epoch: from.uint()? },
                judged_upto: from.uint()?,
                released_upto: from.uint()?,
                refused: from.list(|from| from.uint())?,
            })
        })?),
        5 => ForwardedResponse::Token(from.option(|from| {
            Ok(TokenInfo {
                hash: hash(from)?,
                kind: decode_kind(from)?,
                label: from.str()?.to_owned(),
                made_at: from.uint()?,
                expires_at: from.option(|from| from.uint())?,
                uses_left: from.option(|from| from.uint32())?,
            })
        })?),
        6 => ForwardedResponse::Held(hold(from)?),
        7 => ForwardedResponse::LiftBarrier(from.bool()?),
        8 => ForwardedResponse::Checkpoint(from.option(Decoder::bytes)?.map(Bytes::copy_from_slice)),
        10 => return Ok(Err(SubmitError::Closed)),
        11 => return Ok(Err(SubmitError::NotLeader { leader: from.option(|from| from.uint())? })),
        12 => return Ok(Err(SubmitError::Unknown)),
        13 => return Ok(Err(SubmitError::Overloaded)),
        14 => {
            let bytes = usize::try_from(from.uint()?).unwrap_or(usize::MAX);
            return Ok(Err(SubmitError::TooLarge { bytes }));
        }
        15 => {
            let placement =
                Placement::decode(from.bytes()?).map_err(|_| from.error("malformed placement"))?;
            ForwardedResponse::Placement(Box::new(placement))
        }
        16 => ForwardedResponse::ExcludedAt(from.option(Decoder::uint)?),
        17 => ForwardedResponse::Delivered(from.uint()?),
        18 => {
            let report = Report::decode(from.bytes()?).map_err(|_| from.error("malformed report"))?;
            ForwardedResponse::Shards(Box::new(report))
        }
        19 => ForwardedResponse::Outlooks(
            from.uint()?,
            from.list(|from| {
                Ok(Outlook {
                    info: info(from)?,
                    due_ms: from.option(Decoder::uint)?,
                    refreshes: from.uint()?,
                    reached_nothing: from.bool()?,
                })
            })?,
        ),
        20 => ForwardedResponse::VersionedCheckpoint(
            from.option(|from| Ok((from.uint()?, Bytes::copy_from_slice(from.bytes()?))))?,
        ),
        21 => ForwardedResponse::Woken(
            Woken::decode(from.bytes()?).map_err(|_| from.error("malformed buckets"))?,
        ),
        _ => return Err(from.error("unknown forwarded response type")),
    }))
}

fn hash(from: &mut Decoder<'_>) -> Result<TokenHash, DecodeError> {
    let bytes = from.raw(size_of::<TokenHash>())?;
    bytes.try_into().map_err(|_| from.error("invalid hash length"))
}

fn put_info(to: &mut Encoder, info: &QueueInfo) {
    to.uint(info.id).str(&info.name);
    encode_config(to, &info.config);
    to.u8(encode_state(info.state));
    for count in shards::fields(&mut { info.counters }) {
        to.uint(*count);
    }
    to.uint(info.waiting_keys).uint(info.leased_keys).uint(info.exhausted_keys);
}

fn info(from: &mut Decoder<'_>) -> Result<QueueInfo, DecodeError> {
    let (id, name) = (from.uint()?, from.str()?.to_owned());
    let (config, state) = (decode_config(from)?, decode_state(from)?);
    let mut counters = Counters::default();
    for count in shards::fields(&mut counters) {
        *count = from.uint()?;
    }
    let (waiting_keys, leased_keys, exhausted_keys) = (from.uint()?, from.uint()?, from.uint()?);
    Ok(QueueInfo { id, name, config, state, counters, waiting_keys, leased_keys, exhausted_keys })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::{QueueConfig, QueueState, RequeueFrom, TokenKind};

    fn an_info() -> impl Strategy<Value = QueueInfo> {
        (any::<(u64, u32, u64, Option<u64>, bool)>(), ".{0,9}", any::<[u64; 13]>()).prop_map(
            |((id, attempts, capacity, budget, finishes), name, n)| QueueInfo {
                id,
                name,
                config: QueueConfig {
                    max_attempts: attempts,
                    max_lost: attempts,
                    capacity,
                    key_delay_ms: capacity,
                    key_concurrency: id,
                    retention_ms: id,
                    unit_budget: budget,
                    byte_budget: None,
                    key_unit_budget: budget,
                    key_byte_budget: None,
                    finishes,
                    is_strict: !finishes,
                },
                state: QueueState::Paused,
                counters: Counters {
                    accepted: n[0],
                    duplicates: n[1],
                    ready: n[2],
                    delayed: n[3],
                    leased: n[4],
                    done: n[5],
                    dead: n[6],
                    retries: n[7],
                    lost: n[8],
                    units: n[9],
                    bytes: n[10],
                    keys: n[11],
                    purged: n[12],
                },
                waiting_keys: n[3],
                leased_keys: n[5],
                exhausted_keys: n[7],
            },
        )
    }

    proptest! {
        #[test]
        fn requests_and_responses_round_trip(
            infos in proptest::collection::vec(an_info(), 0..3),
            spec in proptest::collection::vec(any::<u8>(), 0..50),
            numbers in any::<(u64, u64, u64, Vec<u64>, Option<u64>)>(),
        ) {
            let (worker, epoch, upto, refused, leader) = numbers;
            let held = WriteBarrier { term: worker, number: epoch, applied: upto };
            let command = Command::Recall { queue: upto, worker, from: RequeueFrom::default(), limit: 7 };
            for one in [
                ForwardedRequest::Submit(Box::new(command.clone())),
                ForwardedRequest::SubmitLater(Box::new(command)),
                ForwardedRequest::Queues("job/".to_owned()),
                ForwardedRequest::Queue("job/x".to_owned()),
                ForwardedRequest::Consumer(worker),
                ForwardedRequest::Token([worker.to_be_bytes()[7]; 32]),
                ForwardedRequest::WriteBarrier,
                ForwardedRequest::LiftBarrier(held),
                ForwardedRequest::VersionedCheckpoint("job/x/notices".to_owned()),
                ForwardedRequest::Placement,
                ForwardedRequest::ExcludedAt(worker),
                ForwardedRequest::Delivered(worker),
                ForwardedRequest::Outlooks("job/".to_owned()),
            ] {
                let mut to = Encoder::with_capacity(0);
                put_request(&mut to, &one);
                let bytes = to.finish();
                prop_assert_eq!(request(&mut Decoder::new("test", &bytes)).unwrap(), one);
            }
            let consumer = ConsumerInfo {
                consumer: Consumer { node: worker, epoch },
                judged_upto: upto,
                released_upto: upto,
                refused,
            };
            let token = TokenInfo {
                hash: [7; 32],
                kind: TokenKind::Access,
                label: "laptop".to_owned(),
                made_at: epoch,
                expires_at: leader,
                uses_left: leader.map(|_| 3),
            };
            let first = infos.first().cloned().map(|info| Box::new((info, Bytes::from(spec))));
            for one in [
                Ok(ForwardedResponse::Reply(Box::new(Reply::Redriven(upto)))),
                Ok(ForwardedResponse::Outlooks(epoch, infos.iter().cloned().map(|info| Outlook { info, due_ms: leader, refreshes: upto, reached_nothing: upto % 2 == 0 }).collect())),
                Ok(ForwardedResponse::Queues(infos)),
                Ok(ForwardedResponse::Queue(first)),
                Ok(ForwardedResponse::Consumer(Some(consumer))),
                Ok(ForwardedResponse::Consumer(None)),
                Ok(ForwardedResponse::Token(Some(token))),
                Ok(ForwardedResponse::Token(None)),
                Ok(ForwardedResponse::Held(held)),
                Ok(ForwardedResponse::LiftBarrier(true)),
                Ok(ForwardedResponse::Placement(Box::new(Placement { spread: true, ..Placement::default() }))),
                Ok(ForwardedResponse::ExcludedAt(leader)),
                Ok(ForwardedResponse::Delivered(upto)),
                Ok(ForwardedResponse::VersionedCheckpoint(leader.map(|version| (version, Bytes::from("{}"))))),
                Err(SubmitError::Closed),
                Err(SubmitError::NotLeader { leader }),
                Err(SubmitError::Unknown),
                Err(SubmitError::Overloaded),
                Err(SubmitError::TooLarge { bytes: 9 }),
            ] {
                let mut to = Encoder::with_capacity(0);
                put_response(&mut to, &one);
                let bytes = to.finish();
                prop_assert_eq!(response(&mut Decoder::new("test", &bytes)).unwrap(), one);
            }
        }

        #[test]
        fn garbage_is_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            type Decode = fn(&mut Decoder<'_>) -> bool;
            let decoders: [Decode; 2] = [|from| request(from).is_ok(), |from| response(from).is_ok()];
            for decodes in decoders {
                let unknown_type = [&[200][..], &bytes].concat();
                prop_assert!(!decodes(&mut Decoder::new("test", &unknown_type)));
                // Random bytes can start with a message. Without its last byte, that is none.
                let mut from = Decoder::new("test", &bytes);
                if decodes(&mut from) {
                    let cut = &bytes[..bytes.len() - from.remaining() - 1];
                    prop_assert!(!decodes(&mut Decoder::new("test", cut)));
                }
            }
        }
    }
}
