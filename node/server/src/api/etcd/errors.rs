//! etcd's errors. Its clients match their codes and texts, so only the limits that etcd lacks have texts of our own.

use dolomedes_raft::command::kv::Fault;
use tonic::{Code, Status};

const LEADER_FAILURE: &str = "etcdserver: request timed out, possibly due to previous leader failure";

pub(super) fn of_fault(fault: Fault) -> Status {
    use Code::{FailedPrecondition, InvalidArgument, NotFound, OutOfRange, ResourceExhausted};
    let (code, text) = match fault {
        Fault::EmptyKey => (InvalidArgument, "key is not provided"),
        Fault::KeyNotFound => (InvalidArgument, "key not found"),
        Fault::ValueProvided => (InvalidArgument, "value is provided"),
        Fault::LeaseProvided => (InvalidArgument, "lease is provided"),
        Fault::TooManyOps => (InvalidArgument, "too many operations in txn request"),
        Fault::DuplicateKey => (InvalidArgument, "duplicate key given in txn request"),
        Fault::RequestTooLarge => (InvalidArgument, "request is too large"),
        Fault::Compacted => (OutOfRange, "mvcc: required revision has been compacted"),
        Fault::FutureRevision => (OutOfRange, "mvcc: required revision is a future revision"),
        Fault::NoSpace => (ResourceExhausted, "mvcc: database space exceeded"),
        Fault::LeaseNotFound => (NotFound, "requested lease not found"),
        Fault::LeaseExists => (FailedPrecondition, "lease already exists"),
        Fault::TtlTooLarge => (OutOfRange, "too large lease TTL"),

        Fault::KeyTooLong => (InvalidArgument, "a key has at most 4096 bytes"),
        Fault::TooMuchWork => {
            (InvalidArgument, "the request reads or changes too many keys at once; split its range")
        }
        Fault::ReplyTooLarge => {
            (InvalidArgument, "the reply would exceed 64 MiB; read the range in pages, with a limit")
        }
        Fault::LeaseFull => {
            (FailedPrecondition, "the lease has 65536 keys, which is the most; grant another")
        }
        Fault::TooManyLeases => {
            (ResourceExhausted, "there are 262144 leases, which is the most; revoke some")
        }
    };
    Status::new(code, format!("etcdserver: {text}"))
}

/// For a failure of [`Api::run_kv`](crate::api::Api::run_kv).
pub(super) fn of_cluster(status: Status) -> Status {
    match status.code() {
        Code::Unknown => Status::unavailable(LEADER_FAILURE),
        Code::ResourceExhausted => Status::resource_exhausted("etcdserver: too many requests"),
        _ => status,
    }
}

/// Whether the leader was lost while a write was in flight.
pub(super) fn is_leader_failure(status: &Status) -> bool {
    status.message() == LEADER_FAILURE
}

pub(super) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

/// Only for a caller that has asked for it, because it makes Go's client give up a watch.
pub(super) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(super) fn cut_off() -> Status {
    Status::unavailable("etcdserver: request timed out, possibly due to connection lost")
}

pub(super) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(super) fn unimplemented(path: &str) -> Status {
    Status::unimplemented(format!(
        "Dolomedes does not serve {path}; manage members, tokens and snapshots with the `dolomedes` command"
    ))
}

pub(super) fn no_token() -> Status {
    Status::invalid_argument("etcdserver: user name is empty")
}

pub(super) fn bad_token() -> Status {
    Status::unauthenticated("etcdserver: invalid auth token")
}

pub(super) fn bad_password() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

pub(super) fn denied() -> Status {
    Status::permission_denied("etcdserver: permission denied")
}
