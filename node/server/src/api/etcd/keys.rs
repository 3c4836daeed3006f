//! The KV service.

use dolomedes_raft::command::kv::{
    self, DeleteRangeRequest, DeleteRangeResponse, Op, PutRequest, PutResponse, RangeRequest, RangeResponse,
    TxnRequest, TxnResponse,
};
use tonic::{Request, Response, Status};

use super::{
    Caller, Etcd,
    wire::{CompactionRequest, HeaderResponse, kv_server::Kv},
};
use crate::api::Answer;

/// Runs a request as the operation `$kind`, and returns the response of that kind.
macro_rules! op {
    ($etcd:ident, $request:ident, $kind:ident) => {{
        let (caller, request) = Caller::of($request);
        let outcome = $etcd.run(&caller, Op::$kind(request).into()).await?;
        let Some(kv::Response::$kind(mut response)) = outcome.op.and_then(|op| op.response) else {
            return Err(Status::internal("the reply does not fit the request"));
        };
        response.header = $etcd.header(outcome.revision);
        Ok(Response::new(response))
    }};
}

#[tonic::async_trait]
impl Kv for Etcd {
    async fn range(&self, request: Request<RangeRequest>) -> Answer<RangeResponse> {
        op!(self, request, Range)
    }

    async fn put(&self, request: Request<PutRequest>) -> Answer<PutResponse> {
        op!(self, request, Put)
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> Answer<DeleteRangeResponse> {
        op!(self, request, Delete)
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Answer<TxnResponse> {
        op!(self, request, Txn)
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Answer<HeaderResponse> {
        let (caller, request) = Caller::of(request);
        let outcome = self.run(&caller, kv::Request::Compact(request.revision)).await?;
        Ok(Response::new(HeaderResponse { header: self.header(outcome.revision) }))
    }
}
