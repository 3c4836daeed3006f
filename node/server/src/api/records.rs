//! The gRPC service for the records that jobs keep on the nodes.

use std::sync::Arc;

use dolomedes_netproto::wire::v1::records_server::{Records, RecordsServer};

use super::Api;
use crate::jobs::Jobs;

pub(super) struct RecordService {}

pub(super) fn service(_api: Api, _jobs: Arc<Jobs>) -> RecordsServer<RecordService> {
    RecordsServer::new(RecordService {})
}

impl Records for RecordService {}
