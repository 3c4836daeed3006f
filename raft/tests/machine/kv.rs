//! The calls of etcd's API in transcripts, and their bounds. `tests/python/etcd` compares their semantics with etcd's.

use bytes::Bytes;
use dolomedes_raft::{
    codec::{decode_entry, encode_entry},
    command::{
        Command, Entry, Reply,
        kv::{
            Call, DeleteRangeRequest, Empty, Fault, KeyValue, LeaseGrantRequest, Op, Outcome, PutRequest,
            RangeRequest, Request, Response, ResponseOp, TxnRequest,
        },
    },
};

use super::{
    harness::Node,
    transcripts::{Words, cut, number, owned},
};

fn range(text: &str) -> (Bytes, Bytes) {
    let (key, end) = text.split_once("..").unwrap_or((text, ""));
    (owned(key), owned(end))
}

/// `+KEY=VALUE[@LEASE]`, `-KEY[..END]` or `?KEY[..END][@REVISION]`.
fn op(word: &str) -> Op {
    let (sign, mut text) = word.split_at(1);
    let at = cut(&mut text, '@').map_or(0, number::<u64>);
    let (key, range_end) = range(text);
    match (sign, text.split_once('=')) {
        ("+", Some((key, value))) => {
            Op::Put(PutRequest { key: owned(key), value: owned(value), lease: at, ..PutRequest::default() })
        }
        ("-", None) => Op::Delete(DeleteRangeRequest { key, range_end, prev_kv: false }),
        ("?", None) => {
            Op::Range(RangeRequest { key, range_end, revision: at.cast_signed(), ..RangeRequest::default() })
        }
        _ => panic!("unknown operation {word}"),
    }
}

fn txn(ops: impl IntoIterator<Item = Op>) -> Op {
    Op::Txn(TxnRequest { success: ops.into_iter().map(Into::into).collect(), ..TxnRequest::default() })
}

fn call(request: impl Into<Request>) -> Call {
    Call { request: Some(request.into()) }
}

pub(super) fn command(words: &mut Words<'_>) -> Command {
    let request = match words.next() {
        "txn" => txn(words.rest().into_iter().map(op)).into(),
        "grant" => Request::Grant(LeaseGrantRequest {
            id: words.option("id").map_or(0, number),
            ttl: words.number(),
        }),
        "revoke" => Request::Revoke(words.number()),
        "alive" => Request::KeepAlive(words.number()),
        "compact" => Request::Compact(words.number()),
        "status" => Request::Status(Empty {}),
        other => panic!("unknown call {other}"),
    };
    Command::Kv(Box::new(call(request)))
}

pub(super) fn key_value(kv: &KeyValue) -> String {
    let [key, value] = [&kv.key, &kv.value].map(|bytes| String::from_utf8_lossy(bytes));
    format!("{key}={value} in version {}", kv.version)
}

fn found(op: &ResponseOp) -> Vec<String> {
    match &op.response {
        Some(Response::Range(range)) => range.kvs.iter().map(key_value).collect(),
        Some(Response::Txn(txn)) => txn.responses.iter().flat_map(found).collect(),
        _ => Vec::new(),
    }
}

pub(super) fn outcome(outcome: &Outcome) -> String {
    let mut parts = vec![format!("revision {}", outcome.revision)];
    parts.extend(outcome.fault.map(|_| format!("{:?}", outcome.fault())));
    parts.extend(outcome.op.iter().flat_map(found));
    parts.extend(outcome.leases.iter().map(|lease| format!("lease {} of {} s", lease.id, lease.ttl)));
    parts.extend((outcome.oldest > 0).then(|| format!("history from {}", outcome.oldest)));
    parts.join(", ")
}

/// A replica stops at an entry that it cannot decode.
#[test]
fn every_nesting_that_is_accepted_can_be_decoded() {
    let (mut nested, mut accepted) = (op("+a=1"), 0);
    for _ in 0..128 {
        nested = txn([nested]);
        let call = call(nested.clone());
        if call.check().is_ok() {
            let entry = Entry { stamp: 0, commands: vec![Command::Kv(Box::new(call))] };
            assert_eq!(decode_entry(encode_entry(&entry).into()).unwrap(), entry);
            accepted += 1;
        }
    }
    assert_eq!(accepted, 16);
}

#[test]
fn a_call_that_is_too_large_changes_nothing() {
    let mut node = Node::new();
    let mut run = |op: Op| match node.run(0, Command::Kv(Box::new(call(op)))) {
        Reply::Kv(outcome) => (outcome.revision, outcome.fault.map(|_| outcome.fault())),
        other => panic!("{other:?}"),
    };
    for key in 10..46 {
        run(op(&format!("+{key}=x*1500000")));
    }

    assert_eq!(run(txn([op("+a=1"), op("-10..99")])), (37, Some(Fault::TooMuchWork)));
    assert_eq!(run(txn([op("+a=1"), op("?10..99"), op("?10..99")])), (37, Some(Fault::ReplyTooLarge)));
    assert_eq!(run(op("-a")), (37, None));
    assert_eq!(run(op("-10..30")), (38, None));
}
