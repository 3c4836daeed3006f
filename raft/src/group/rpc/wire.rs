//! The versioned encoding of Raft RPCs. No input makes a decoder panic or allocate more than a small multiple of its
//! length.

use bytes::Bytes;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::super::{
    format::{decode_entry, encode_entry, put_log_id, put_stored, take_log_id, take_stored},
    types::{LogId, SnapshotMeta, Types, Vote},
};
use crate::command::LogTime;

/// The first byte of every message.
const VERSION: u8 = 1;

const APPEND: u8 = 1;
const VOTE: u8 = 2;
const PRE_VOTE: u8 = 3;
const TRANSFER: u8 = 4;
const OFFER: u8 = 5;
const CHUNK: u8 = 6;
const INSTALL: u8 = 7;
const APPEND_STREAM: u8 = 8;
const BATCH: u8 = 9;

/// A Raft RPC.
#[derive(Clone, Debug)]
pub enum Request {
    /// A heartbeat, or entries outside of a stream; and the log time, if the leader knows it already.
    Append(AppendEntriesRequest<Types>, Option<LogTime>),
    /// Requests a vote.
    Vote(Candidacy),
    /// Whether a vote would be granted.
    PreVote(Candidacy),
    /// Transfers leadership.
    Transfer(TransferLeaderRequest<Types>),
    /// Offers a snapshot and asks for the receiver's progress.
    Offer(Offer),
    /// A chunk of the snapshot that was offered.
    Piece(Chunk),
    /// Installs the snapshot after its last chunk.
    Install(Install),
}

/// A request for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidacy {
    /// The candidate's vote.
    pub vote: Vote,
    /// The candidate's last entry.
    pub last_log_id: Option<LogId>,
    /// Whether the leader of the term before has given up its lease for this election.
    pub is_transfer: bool,
}

impl Candidacy {
    /// The request for a voter whose vote is `own`.
    ///
    /// openraft wants the vote of the leader that has given up its lease. A term has one leader, so a voter that follows the
    /// leader of the term before has that vote itself. Any other leader's lease still holds.
    pub fn for_voter(self, own: Vote) -> VoteRequest<Types> {
        let follows_that_leader =
            own.committed && own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let mut request = VoteRequest::new(self.vote, self.last_log_id);
        if self.is_transfer && follows_that_leader {
            request.leadership_transfer_from = Some(own);
        }
        request
    }
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

/// Offers a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The leader's vote.
    pub vote: Vote,
    /// The snapshot's metadata. The last log id identifies it, because all nodes have the same rows at that entry.
    pub meta: SnapshotMeta,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The leader's vote.
    pub vote: Vote,
    /// Index of the last entry that the snapshot covers.
    pub last: u64,
    /// Counts the chunks from 0.
    pub number: u64,
    /// CRC-32 of `rows`.
    pub checksum: u32,
    /// Rows in order; see [`super::super::chunks`].
    pub rows: Bytes,
}

/// Ends a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Install {
    /// The leader's vote.
    pub vote: Vote,
    /// Index of the last entry that the snapshot covers.
    pub last: u64,
    /// How many chunks there are.
    pub pieces: u64,
}

/// How far a snapshot was received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The receiver's vote; a greater one than the sender's ends the transfer.
    pub vote: Vote,
    /// The number of the next expected chunk.
    pub next: u64,
    /// The family and key of the last received row.
    pub after: Option<(u8, Bytes)>,
    /// The receiver has already applied the entries that the snapshot covers, so it needs no more chunks.
    pub done: bool,
}

fn start(kind: u8) -> Encoder {
    let mut encoder = Encoder::versioned(VERSION);
    encoder.u8(kind);
    encoder
}

fn versioned<'a>(what: &'static str, bytes: &'a [u8]) -> Result<Decoder<'a>, DecodeError> {
    let mut decoder = Decoder::new(what, bytes);
    if decoder.u8()? == VERSION {
        Ok(decoder)
    } else {
        Err(decoder.error("its version is not supported by this release"))
    }
}

fn put_vote(encoder: &mut Encoder, vote: &Vote) {
    encoder.uint(vote.leader_id.term).uint(vote.leader_id.voted_for).bool(vote.committed);
}

fn take_vote(decoder: &mut Decoder<'_>) -> Result<Vote, DecodeError> {
    let (term, node) = (decoder.uint()?, decoder.uint()?);
    Ok(if decoder.bool()? { Vote::new_committed(term, node) } else { Vote::new(term, node) })
}

/// A slice of `whole` that shares its memory.
fn share(whole: &Bytes, part: &[u8]) -> Bytes {
    whole.slice_ref(part)
}

fn put_append(encoder: &mut Encoder, request: &AppendEntriesRequest<Types>) {
    put_vote(encoder, &request.vote);
    encoder.option(request.prev_log_id.as_ref(), put_log_id);
    encoder.option(request.leader_commit.as_ref(), put_log_id);
    encoder.list(&request.entries, |encoder, entry| {
        encoder.uint(entry.log_id.index).bytes(&encode_entry(entry));
    });
}

fn take_append(decoder: &mut Decoder<'_>, whole: &Bytes) -> Result<AppendEntriesRequest<Types>, DecodeError> {
    let vote = take_vote(decoder)?;
    let prev_log_id = decoder.option(take_log_id)?;
    let leader_commit = decoder.option(take_log_id)?;
    let entries = decoder.list(|decoder| {
        let index = decoder.uint()?;
        decode_entry(index, share(whole, decoder.bytes()?))
    })?;
    let mut next = prev_log_id.map_or(Some(0), |id| id.index.checked_add(1));
    for entry in &entries {
        if next != Some(entry.log_id.index) {
            return Err(decoder.error("its entries are not consecutive"));
        }
        next = entry.log_id.index.checked_add(1);
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

fn put_time(encoder: &mut Encoder, log_time: Option<LogTime>) {
    encoder.option(log_time, |encoder, log_time| _ = encoder.uint(log_time));
}

fn put_candidacy(encoder: &mut Encoder, candidacy: &Candidacy) {
    put_vote(encoder, &candidacy.vote);
    encoder.option(candidacy.last_log_id.as_ref(), put_log_id).bool(candidacy.is_transfer);
}

fn take_candidacy(decoder: &mut Decoder<'_>) -> Result<Candidacy, DecodeError> {
    Ok(Candidacy {
        vote: take_vote(decoder)?,
        last_log_id: decoder.option(take_log_id)?,
        is_transfer: decoder.bool()?,
    })
}

/// The bytes of a request of `group`.
pub fn encode_request(group: u32, request: &Request) -> Bytes {
    let kind = match request {
        Request::Append(..) => APPEND,
        Request::Vote(_) => VOTE,
        Request::PreVote(_) => PRE_VOTE,
        Request::Transfer(_) => TRANSFER,
        Request::Offer(_) => OFFER,
        Request::Piece(_) => CHUNK,
        Request::Install(_) => INSTALL,
    };
    let mut encoder = start(kind);
    encoder.uint(u64::from(group));
    match request {
        Request::Append(request, log_time) => {
            put_append(&mut encoder, request);
            put_time(&mut encoder, *log_time);
        }
        Request::Vote(request) | Request::PreVote(request) => put_candidacy(&mut encoder, request),
        Request::Transfer(request) => {
            put_vote(&mut encoder, request.from_leader());
            encoder.uint(*request.to_node_id()).option(request.last_log_id(), put_log_id);
        }
        Request::Offer(offer) => {
            put_vote(&mut encoder, &offer.vote);
            encoder.option(offer.meta.last_log_id.as_ref(), put_log_id);
            put_stored(&mut encoder, &offer.meta.last_membership);
        }
        Request::Piece(chunk) => {
            put_vote(&mut encoder, &chunk.vote);
            encoder.uint(chunk.last).uint(chunk.number).uint(u64::from(chunk.checksum)).bytes(&chunk.rows);
        }
        Request::Install(install) => {
            put_vote(&mut encoder, &install.vote);
            encoder.uint(install.last).uint(install.pieces);
        }
    }
    encoder.finish().into()
}

/// Decodes the output of [`encode_request`]: the group and the request.
pub fn decode_request(bytes: &Bytes) -> Result<(u32, Request), DecodeError> {
    let mut decoder = versioned("a Raft request", bytes)?;
    let (kind, group) = (decoder.u8()?, decoder.uint32()?);
    let request = match kind {
        APPEND => Request::Append(take_append(&mut decoder, bytes)?, decoder.option(Decoder::uint)?),
        VOTE => Request::Vote(take_candidacy(&mut decoder)?),
        PRE_VOTE => Request::PreVote(take_candidacy(&mut decoder)?),
        TRANSFER => {
            let (from, to) = (take_vote(&mut decoder)?, decoder.uint()?);
            Request::Transfer(TransferLeaderRequest::new(from, to, decoder.option(take_log_id)?))
        }
        OFFER => {
            let vote = take_vote(&mut decoder)?;
            let last_log_id = decoder.option(take_log_id)?;
            let last_membership = take_stored(&mut decoder)?;
            Request::Offer(Offer { vote, meta: SnapshotMeta { last_log_id, last_membership } })
        }
        CHUNK => Request::Piece(Chunk {
            vote: take_vote(&mut decoder)?,
            last: decoder.uint()?,
            number: decoder.uint()?,
            checksum: decoder.uint32()?,
            rows: share(bytes, decoder.bytes()?),
        }),
        INSTALL => Request::Install(Install {
            vote: take_vote(&mut decoder)?,
            last: decoder.uint()?,
            pieces: decoder.uint()?,
        }),
        _ => return Err(decoder.error("this kind of request is not supported by this release")),
    };
    decoder.finish()?;
    Ok((group, request))
}

/// Encodes several outputs of [`encode_request`] as one request.
pub(super) fn encode_batch(requests: &[Bytes]) -> Bytes {
    let mut encoder = start(BATCH);
    encoder.list(requests, |encoder, request| _ = encoder.bytes(request));
    encoder.finish().into()
}

/// Decodes the output of [`encode_batch`]; `None` for any other request.
pub(super) fn decode_batch(bytes: &Bytes) -> Option<Result<Vec<Bytes>, DecodeError>> {
    let mut decoder = Decoder::new("a batch of Raft requests", bytes.strip_prefix(&[VERSION, BATCH])?);
    let requests = decoder.list(|decoder| Ok(share(bytes, decoder.bytes()?)));
    Some(requests.and_then(|requests| decoder.finish().map(|()| requests)))
}

/// Encodes the answer or refusal of each request in a batch.
pub(super) fn encode_answers(answers: &[Result<Bytes, String>]) -> Bytes {
    let mut encoder = Encoder::versioned(VERSION);
    encoder.list(answers, |encoder, answer| match answer {
        Ok(answer) => _ = encoder.bool(true).bytes(answer),
        Err(reason) => _ = encoder.bool(false).str(reason),
    });
    encoder.finish().into()
}

/// Decodes the output of [`encode_answers`].
pub(super) fn decode_answers(bytes: &Bytes) -> Result<Vec<Result<Bytes, String>>, DecodeError> {
    let mut decoder = versioned("the answers to a batch", bytes)?;
    let answers = decoder.list(|decoder| {
        Ok(if decoder.bool()? { Ok(share(bytes, decoder.bytes()?)) } else { Err(decoder.str()?.to_owned()) })
    })?;
    decoder.finish()?;
    Ok(answers)
}

/// Encodes the first frame of an append stream for `group`.
pub fn encode_opening(group: u32) -> Bytes {
    let mut encoder = start(APPEND_STREAM);
    encoder.uint(u64::from(group));
    encoder.finish().into()
}

/// Decodes the output of [`encode_opening`]: the group.
pub fn decode_opening(bytes: &[u8]) -> Result<u32, DecodeError> {
    let mut decoder = versioned("the opening of a stream", bytes)?;
    if decoder.u8()? != APPEND_STREAM {
        return Err(decoder.error("this kind of stream is not supported by this release"));
    }
    let group = decoder.uint32()?;
    decoder.finish()?;
    Ok(group)
}

/// A frame of a stream of appends, and the log time, if the leader knows it already.
pub fn encode_append(request: &AppendEntriesRequest<Types>, log_time: Option<LogTime>) -> Bytes {
    let mut encoder = Encoder::versioned(VERSION);
    put_append(&mut encoder, request);
    put_time(&mut encoder, log_time);
    encoder.finish().into()
}

/// Decodes the output of [`encode_append`].
pub fn decode_append(bytes: &Bytes) -> Result<(AppendEntriesRequest<Types>, Option<LogTime>), DecodeError> {
    let mut decoder = versioned("appended entries", bytes)?;
    let request = (take_append(&mut decoder, bytes)?, decoder.option(Decoder::uint)?);
    decoder.finish()?;
    Ok(request)
}

/// Encodes the response to an append, in a stream or not.
pub fn encode_appended(result: &AppendResult<Types>) -> Bytes {
    let mut encoder = Encoder::versioned(VERSION);
    match result {
        Ok(upto) => {
            encoder.u8(0).option(upto.as_ref(), put_log_id);
        }
        Err(AppendError::Conflict { log_id, hint: _ }) => put_log_id(encoder.u8(1), log_id),
        Err(AppendError::HigherVote(vote)) => put_vote(encoder.u8(2), vote),
    }
    encoder.finish().into()
}

/// Decodes the output of [`encode_appended`].
pub fn decode_appended(bytes: &[u8]) -> Result<AppendResult<Types>, DecodeError> {
    let mut decoder = versioned("the answer to an append", bytes)?;
    let result = match decoder.u8()? {
        0 => Ok(decoder.option(take_log_id)?),
        1 => Err(AppendError::Conflict { log_id: take_log_id(&mut decoder)?, hint: None }),
        2 => Err(AppendError::HigherVote(take_vote(&mut decoder)?)),
        _ => return Err(decoder.error("this kind of answer is not supported by this release")),
    };
    decoder.finish()?;
    Ok(result)
}

/// Encodes the response to a vote.
pub fn encode_voted(response: &VoteResponse<Types>) -> Bytes {
    let mut encoder = Encoder::versioned(VERSION);
    put_vote(&mut encoder, &response.vote);
    encoder.bool(response.vote_granted).option(response.last_log_id.as_ref(), put_log_id);
    encoder.finish().into()
}

/// Decodes the output of [`encode_voted`].
pub fn decode_voted(bytes: &[u8]) -> Result<VoteResponse<Types>, DecodeError> {
    let mut decoder = versioned("the answer to a vote", bytes)?;
    let (vote, vote_granted) = (take_vote(&mut decoder)?, decoder.bool()?);
    let last_log_id = decoder.option(take_log_id)?;
    decoder.finish()?;
    Ok(VoteResponse { vote, vote_granted, last_log_id })
}

/// Encodes the response to a transfer of leadership.
pub fn encode_transferred(response: &TransferLeaderResponse<Types>) -> Bytes {
    let mut encoder = Encoder::versioned(VERSION);
    match response {
        Ok(()) => {
            encoder.u8(0);
        }
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            put_vote(encoder.u8(1), expected);
            put_vote(&mut encoder, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            encoder.u8(2).option(expected.as_ref(), put_log_id).option(actual.as_ref(), put_log_id);
        }
    }
    encoder.finish().into()
}

/// Decodes the output of [`encode_transferred`].
pub fn decode_transferred(bytes: &[u8]) -> Result<TransferLeaderResponse<Types>, DecodeError> {
    let mut decoder = versioned("the answer to a transfer", bytes)?;
    let response = match decoder.u8()? {
        0 => Ok(()),
        1 => Err(TransferLeaderError::VoteChanged {
            expected: take_vote(&mut decoder)?,
            actual: take_vote(&mut decoder)?,
        }),
        2 => Err(TransferLeaderError::LogNotFlushed {
            expected: decoder.option(take_log_id)?,
            actual: decoder.option(take_log_id)?,
        }),
        _ => return Err(decoder.error("this kind of answer is not supported by this release")),
    };
    decoder.finish()?;
    Ok(response)
}

/// Encodes the response to an offer, a chunk, or an installation.
pub fn encode_received(received: &Received) -> Bytes {
    let mut encoder = Encoder::versioned(VERSION);
    put_vote(&mut encoder, &received.vote);
    encoder.uint(received.next).bool(received.done);
    encoder.option(received.after.as_ref(), |encoder, (family, key)| {
        encoder.u8(*family).bytes(key);
    });
    encoder.finish().into()
}

/// Decodes the output of [`encode_received`].
pub fn decode_received(bytes: &Bytes) -> Result<Received, DecodeError> {
    let mut decoder = versioned("the progress of a snapshot", bytes)?;
    let (vote, next, done) = (take_vote(&mut decoder)?, decoder.uint()?, decoder.bool()?);
    let after = decoder.option(|decoder| Ok((decoder.u8()?, share(bytes, decoder.bytes()?))))?;
    decoder.finish()?;
    Ok(Received { vote, next, after, done })
}
