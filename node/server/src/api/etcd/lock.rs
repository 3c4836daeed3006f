//! The Lock service. As with etcd's clients that lock by themselves, each contender puts a key under the lock's name, and the
//! oldest key holds the lock.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_raft::command::{
    Revision,
    kv::{
        self, Compare, DeleteRangeRequest, Fault, KeyRange, LeaseGrantRequest, Op, PutRequest, RangeRequest,
        TxnRequest,
        compare::{Operand, Target},
    },
};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::{
    Caller, Etcd, errors,
    line::{Line, Place},
    wire::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_server::Lock},
};
use crate::api::Answer;

/// Of the lease for a request that names none, in seconds.
const DEFAULT_TTL: i64 = 60;
/// So many keys hardly all leave while another is put. If they do, that put waits for a quarter of a second.
const LONG_LINE: usize = 8;

/// A place in the line for a lock.
struct Contender {
    etcd: Etcd,
    caller: Caller,
    key: Bytes,
    lease: u64,
    /// The keys of all contenders.
    range: KeyRange,
    /// The revision at which this call has put the key, unless that held the lock already.
    joined: Option<Revision>,
}

#[tonic::async_trait]
impl Lock for Etcd {
    async fn lock(&self, request: Request<LockRequest>) -> Answer<LockResponse> {
        let (caller, LockRequest { name, mut lease }) = Caller::of(request);
        if lease == 0 {
            let grant = kv::Request::Grant(LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 });
            lease = self.run(&caller, grant).await?.leases.first().map_or(0, |lease| lease.id);
        }

        let named = |suffix: &str| Bytes::from([&name, suffix.as_bytes()].concat());
        let (key, range) = (named(&format!("/{lease:x}")), KeyRange { key: named("/"), end: named("0") });
        let contender =
            Contender { etcd: self.clone(), caller, key: key.clone(), lease, range, joined: None };
        // In a task, so that it can leave the line when the call is cancelled.
        let (answer, answered) = oneshot::channel();
        tokio::spawn(contender.run(answer));
        let revision = answered.await.map_err(|_| errors::stopped())??;
        Ok(Response::new(LockResponse { header: self.header(revision), key }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Answer<UnlockResponse> {
        let (caller, UnlockRequest { key }) = Caller::of(request);
        let outcome = self.run(&caller, delete(key).into()).await?;
        Ok(Response::new(UnlockResponse { header: self.header(outcome.revision) }))
    }
}

impl Contender {
    async fn run(mut self, mut answer: oneshot::Sender<Result<Revision, Status>>) {
        let result = match self.join().await {
            Ok((place, None)) => Ok(place.put_at),
            Ok((place, Some(line))) => tokio::select! {
                waited = line.wait(&place, &self.caller) => waited,
                status = self.etcd.interrupted(&self.caller) => Err(status),
                () = answer.closed() => Err(Status::cancelled("")),
            },
            Err(status) => Err(status),
        };

        // After an error it keeps its place, because the client may repeat the call on another node.
        if answer.send(result).is_err() {
            self.leave().await;
        }
    }

    /// Puts its key, which keeps its place if it is there. Returns the line too, unless the key is known to hold the lock.
    async fn join(&mut self) -> Result<(Place, Option<Arc<Line>>), Status> {
        let known = self.etcd.line(&self.range);
        let put = Op::Put(PutRequest { key: self.key.clone(), lease: self.lease, ..PutRequest::default() });
        let KeyRange { key, end: range_end } = self.range.clone();
        let list = Op::Range(RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() });
        let listing = vec![put.clone().into(), list.into()];
        let txn = if known.is_some() {
            let is_new = self.compare(Target::Create, Operand::CreateRevision(0));
            TxnRequest { compare: vec![is_new], success: vec![put.into()], failure: listing }
        } else {
            TxnRequest { success: listing, ..TxnRequest::default() }
        };

        // It cannot get the lock before a release, so it can share the log entry of one.
        let can_wait = known.as_ref().is_some_and(|line| line.len() >= LONG_LINE);
        let outcome = self.etcd.run_as(&self.caller, Op::Txn(txn).into(), can_wait).await?;
        let mut place = Place { key: self.key.clone(), created: outcome.revision, put_at: outcome.revision };
        self.joined = Some(place.put_at);

        let Some(kv::Response::Txn(mut txn)) = outcome.op.and_then(|op| op.response) else {
            return Err(Status::internal("the reply does not fit the request"));
        };
        let keys = match (txn.responses.pop().and_then(|op| op.response), known) {
            (Some(kv::Response::Put(_)), Some(line)) => return Ok((place, Some(line))),
            (Some(kv::Response::Range(range)), _) => range.kvs,
            _ => Vec::new(),
        };
        let own =
            keys.iter().find(|kv| kv.key == self.key).ok_or_else(|| errors::of_fault(Fault::KeyNotFound))?;
        place.created = own.create_revision;

        if keys.iter().any(|kv| kv.create_revision < place.created) {
            let line = self.etcd.follow_line(&self.range, place.put_at, &keys);
            return Ok((place, Some(line)));
        }
        if own.version > 1 {
            self.joined = None;
        }
        Ok((place, None))
    }

    fn compare(&self, target: Target, operand: Operand) -> Compare {
        Compare { target: target.into(), key: self.key.clone(), operand: Some(operand), ..Compare::default() }
    }

    /// Deletes its key, unless a later call has put that again and may hold the lock by now. If this fails, the lease ends it.
    async fn leave(&self) {
        let Some(joined) = self.joined else { return };
        let compare = vec![self.compare(Target::Mod, Operand::ModRevision(joined.cast_signed()))];
        let txn = TxnRequest { compare, success: vec![delete(self.key.clone()).into()], failure: Vec::new() };
        let _ = self.etcd.run(&self.caller, Op::Txn(txn).into()).await;
    }
}

fn delete(key: Bytes) -> Op {
    Op::Delete(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}
