//! The Lock service. As with etcd's clients that lock by themselves, each contender puts a key under the lock's name, and the
//! oldest key holds the lock.

use std::collections::BTreeSet;

use bytes::Bytes;
use dolomedes_raft::command::{
    Revision,
    kv::{
        self, Compare, DeleteRangeRequest, Fault, KeyRange, KeyValue, LeaseGrantRequest, Op, PutRequest,
        RangeRequest, TxnRequest,
        compare::{Operand, Target},
    },
};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::{
    Caller, Etcd, errors,
    mirror::Cursor,
    wire::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_server::Lock},
};
use crate::api::Answer;

/// Of the lease for a request that names none, in seconds.
const DEFAULT_TTL: i64 = 60;

/// A place in the line for a lock.
struct Contender {
    etcd: Etcd,
    caller: Caller,
    key: Bytes,
    lease: u64,
    /// The keys of all contenders.
    line: KeyRange,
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
        let (key, line) = (named(&format!("/{lease:x}")), KeyRange { key: named("/"), end: named("0") });
        let contender = Contender { etcd: self.clone(), caller, key: key.clone(), lease, line, joined: None };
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
            Ok((revision, ahead)) if ahead.is_empty() => Ok(revision),
            Ok((revision, ahead)) => tokio::select! {
                waited = self.wait(revision, ahead) => waited,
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

    /// Puts its key, which keeps its place if it is there. Returns a revision, and the keys that were ahead of it then.
    async fn join(&mut self) -> Result<(Revision, BTreeSet<Bytes>), Status> {
        let put = Op::Put(PutRequest { key: self.key.clone(), lease: self.lease, ..PutRequest::default() });
        let KeyRange { key, end: range_end } = self.line.clone();
        let list = Op::Range(RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() });
        let txn = Op::Txn(TxnRequest { success: vec![put.into(), list.into()], ..TxnRequest::default() });
        let outcome = self.etcd.run(&self.caller, txn.into()).await?;

        let mut line = Vec::<KeyValue>::new();
        if let Some(kv::Response::Txn(mut txn)) = outcome.op.and_then(|op| op.response)
            && let Some(kv::Response::Range(range)) = txn.responses.pop().and_then(|op| op.response)
        {
            line = range.kvs;
        }
        let own =
            line.iter().find(|kv| kv.key == self.key).ok_or_else(|| errors::of_fault(Fault::KeyNotFound))?;
        let ahead = line.iter().filter(|kv| kv.create_revision < own.create_revision);
        let ahead = BTreeSet::from_iter(ahead.map(|kv| kv.key.clone()));

        let was_holder = own.version > 1 && ahead.is_empty();
        self.joined = (!was_holder).then_some(outcome.revision);
        Ok((outcome.revision, ahead))
    }

    /// No key can get ahead of it later, so it only has to see the deletions.
    async fn wait(&self, revision: Revision, mut ahead: BTreeSet<Bytes>) -> Result<Revision, Status> {
        let mut follower = self.etcd.follower(revision);
        let mut cursor = Cursor { range: self.line.clone(), next: revision + 1 };
        loop {
            let end = follower.end();
            while cursor.next < end {
                let events = follower
                    .read(&mut cursor, end)
                    .await?
                    .ok_or_else(|| errors::of_fault(Fault::Compacted))?;
                for event in events.iter().filter(|event| event.after().is_none()) {
                    if *event.key() == self.key {
                        return Err(errors::of_fault(Fault::LeaseNotFound));
                    }
                    ahead.remove(event.key());
                }
            }

            if ahead.is_empty() {
                return Ok(cursor.next - 1);
            }
            if !follower.changed().await {
                return Err(self.caller.cut_off());
            }
        }
    }

    /// Deletes its key, unless a later call has put that again and may hold the lock by now. If this fails, the lease ends it.
    async fn leave(&self) {
        let Some(joined) = self.joined else { return };
        let operand = Some(Operand::ModRevision(joined.cast_signed()));
        let compare = vec![Compare {
            target: Target::Mod.into(),
            key: self.key.clone(),
            operand,
            ..Compare::default()
        }];
        let txn = TxnRequest { compare, success: vec![delete(self.key.clone()).into()], failure: Vec::new() };
        let _ = self.etcd.run(&self.caller, Op::Txn(txn).into()).await;
    }
}

fn delete(key: Bytes) -> Op {
    Op::Delete(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}
