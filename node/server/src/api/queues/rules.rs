//! Creating, configuring and describing queues.

use bytes::Bytes;
use dolomedes_netproto::wire::v1;
use dolomedes_raft::{
    command::{Command, QueueConfig, QueueState, Reply},
    group::Group,
    machine::read::QueueInfo,
};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{
    super::{read, submit, unexpected},
    names::{check_own, no_queue, own_queue},
    or,
};

const DEFAULT_ATTEMPTS: u32 = 5;

const DEFAULT_CAPACITY: u64 = 1_000_000_000;

const DEFAULT_RETRY_MS: u64 = 2_000;

/// Lost leases that a message survives, however many attempts it has.
const MAX_LOST: u32 = 100;

/// The settings that the API stores in a queue's spec.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Spec {
    pub(super) retry_ms: u64,
}

impl Default for Spec {
    fn default() -> Self {
        Self { retry_ms: DEFAULT_RETRY_MS }
    }
}

pub(super) async fn create_queue(
    group: Group,
    request: v1::CreateQueueRequest,
) -> Result<v1::CreateQueueReply, Status> {
    check_own(&request.name)?;
    let (config, spec) = rules(request.rules.unwrap_or_default())?;
    let command = Command::CreateQueue { name: request.name, config, spec };
    let reply = submit(&group, command, request.operation).await?;
    let Reply::Queue { created, .. } = reply else { return Err(unexpected(&reply)) };
    Ok(v1::CreateQueueReply { created })
}

pub(super) async fn configure_queue(
    group: Group,
    request: v1::ConfigureQueueRequest,
) -> Result<v1::ConfigureQueueReply, Status> {
    let (config, spec) = rules(request.rules.unwrap_or_default())?;
    let queue = own_queue(&group, &request.queue).await?;
    let command = Command::ConfigureQueue { queue, config, spec: Some(spec) };
    submit(&group, command, request.operation).await?;
    Ok(v1::ConfigureQueueReply {})
}

pub(super) async fn describe_queue(
    group: Group,
    request: v1::DescribeQueueRequest,
) -> Result<v1::QueueDescription, Status> {
    let name = request.queue.clone();
    let found = read(&group, move |state| {
        let Some(id) = state.queue_by_name(&name)? else { return Ok(None) };
        let spec = state.spec(id)?;
        Ok(state.queue(id)?.map(|info| describe(info, spec.as_ref())))
    });
    found.await?.ok_or_else(|| no_queue(&request.queue))
}

pub(super) fn parsed(spec: Option<&Bytes>) -> Spec {
    spec.and_then(|spec| serde_json::from_slice(spec).ok()).unwrap_or_default()
}

fn rules(rules: v1::QueueRules) -> Result<(QueueConfig, Bytes), Status> {
    let config = QueueConfig {
        max_attempts: or(rules.max_attempts.into(), DEFAULT_ATTEMPTS.into()) as u32,
        max_lost: MAX_LOST,
        capacity: or(rules.capacity, DEFAULT_CAPACITY),
        key_delay_ms: rules.key_delay_ms,
        key_concurrency: rules.key_concurrency,
        retention_ms: rules.retention_ms,
        unit_budget: None,
        byte_budget: None,
        key_unit_budget: None,
        key_byte_budget: None,
        finishes: false,
        is_strict: false,
    };
    let spec = Spec { retry_ms: or(rules.retry_ms, DEFAULT_RETRY_MS) };
    let spec = serde_json::to_vec(&spec).map_err(|error| Status::internal(error.to_string()))?;
    Ok((config, spec.into()))
}

pub(super) fn describe(info: QueueInfo, spec: Option<&Bytes>) -> v1::QueueDescription {
    let state = match info.state {
        QueueState::Running => v1::QueueState::Running,
        QueueState::Paused => v1::QueueState::Paused,
        QueueState::Cancelled => v1::QueueState::Cancelled,
        QueueState::Finished => v1::QueueState::Finished,
        QueueState::BudgetReached => v1::QueueState::BudgetReached,
    };
    let counters = info.counters;
    v1::QueueDescription {
        name: info.name,
        rules: Some(v1::QueueRules {
            max_attempts: info.config.max_attempts,
            capacity: info.config.capacity,
            retry_ms: parsed(spec).retry_ms,
            key_delay_ms: info.config.key_delay_ms,
            retention_ms: info.config.retention_ms,
            key_concurrency: info.config.key_concurrency,
        }),
        state: state as i32,
        counts: Some(v1::QueueCounts {
            accepted: counters.accepted,
            ready: counters.ready,
            delayed: counters.delayed,
            leased: counters.leased,
            done: counters.done,
            dead: counters.dead,
            duplicates: counters.duplicates,
            purged: counters.purged,
        }),
    }
}
