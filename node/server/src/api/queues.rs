//! The queue service. The hash of a queue's name selects its group.

mod consumers;
mod leases;
mod listing;
mod names;
mod put;
mod rows;
mod rules;
mod sharded;
mod stream;
mod wakes;

use dolomedes_netproto::wire::v1::{self, queues_client::QueuesClient, queues_server::Queues};
use dolomedes_raft::{
    command::{
        Command, QueueState, Reply,
        redrive::{self, RedriveFrom},
        shards::split_name,
    },
    group::Group,
};
use tonic::{Request, Response, Status, Streaming};

pub(super) use self::wakes::Wakes;
use self::{
    names::{own_queue, queue_id},
    rows::MAX_ROWS,
};
use super::{Api, MESSAGE_BYTES, jobs::shards, page::PAGE_BYTES, submit, unexpected};
use crate::jobs::shards::reopen;

pub(super) struct QueueService(pub(super) Api);

/// A client for forwarding calls.
fn client(channel: tonic::transport::Channel) -> QueuesClient<tonic::transport::Channel> {
    QueuesClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES)
        .max_encoding_message_size(MESSAGE_BYTES)
}

/// Forwards a call unchanged. The future is boxed, so that calls served locally do not carry its size.
macro_rules! forward {
    ($method:ident) => {
        |channel, request| Box::pin(async move { client(channel).$method(request).await })
    };
}

#[tonic::async_trait]
impl Queues for QueueService {
    async fn create_queue(
        &self,
        request: Request<v1::CreateQueueRequest>,
    ) -> Result<Response<v1::CreateQueueReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().name);
        self.0.serve(group, request, rules::create_queue, forward!(create_queue)).await
    }

    async fn configure_queue(
        &self,
        request: Request<v1::ConfigureQueueRequest>,
    ) -> Result<Response<v1::ConfigureQueueReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        self.0.serve(group, request, rules::configure_queue, forward!(configure_queue)).await
    }

    async fn describe_queue(
        &self,
        request: Request<v1::DescribeQueueRequest>,
    ) -> Result<Response<v1::QueueDescription>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        self.0.serve(group, request, rules::describe_queue, forward!(describe_queue)).await
    }

    async fn list_queues(
        &self,
        request: Request<v1::ListQueuesRequest>,
    ) -> Result<Response<v1::ListQueuesReply>, Status> {
        let only = request.get_ref().group;
        let groups = self.0.node.queue_groups().filter(|group| only == 0 || only == *group).collect();
        let queues = listing::list(&self.0, request.metadata(), groups, usize::MAX).await?.queues;
        Ok(Response::new(v1::ListQueuesReply { queues }))
    }

    async fn list_queues_page(
        &self,
        request: Request<v1::ListQueuesPageRequest>,
    ) -> Result<Response<v1::ListQueuesPageReply>, Status> {
        let cursor = request.get_ref().cursor;
        let groups = self.0.node.queue_groups().filter(|group| u64::from(*group) >= cursor).collect();
        listing::list(&self.0, request.metadata(), groups, PAGE_BYTES).await.map(Response::new)
    }

    async fn set_queue_state(
        &self,
        request: Request<v1::SetQueueStateRequest>,
    ) -> Result<Response<v1::SetQueueStateReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let wakes = self.0.wakes.clone();
        let here = |group: Group, request: v1::SetQueueStateRequest| async move {
            let state = match request.state() {
                v1::QueueState::Running => QueueState::Running,
                v1::QueueState::Paused => QueueState::Paused,
                v1::QueueState::Cancelled => QueueState::Cancelled,
                other => {
                    return Err(Status::invalid_argument(format!(
                        "state cannot be set to {}; expected RUNNING, PAUSED or CANCELLED",
                        other.as_str_name()
                    )));
                }
            };
            let queue = own_queue(&group, &request.queue).await?;
            submit(&group, Command::SetQueueState { queue, state }, request.operation).await?;
            wakes.wake(group.number(), queue);
            Ok(v1::SetQueueStateReply {})
        };
        self.0.serve(group, request, here, forward!(set_queue_state)).await
    }

    async fn drop_queue(
        &self,
        request: Request<v1::DropQueueRequest>,
    ) -> Result<Response<v1::DropQueueReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let here = |group: Group, request: v1::DropQueueRequest| async move {
            let queue = own_queue(&group, &request.queue).await?;
            submit(&group, Command::DropQueue { queue }, request.operation).await?;
            Ok(v1::DropQueueReply {})
        };
        self.0.serve(group, request, here, forward!(drop_queue)).await
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<Response<v1::PutReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let wakes = self.0.wakes.clone();
        let context = crate::observe::MessageContext::current(&self.0.node);
        let here =
            |group: Group, request| async move { put::put(&group, context.attach(request), &wakes).await };
        self.0.serve(group, request, here, forward!(put)).await
    }

    async fn attach(&self, request: Request<v1::AttachRequest>) -> Result<Response<v1::AttachReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let here = |group: Group, request| async move { consumers::attach(&group, request).await };
        self.0.serve(group, request, here, forward!(attach)).await
    }

    async fn claim(&self, request: Request<v1::ClaimRequest>) -> Result<Response<v1::ClaimReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let here = |group: Group, request| async move { leases::claim(&self.0, &group, request).await };
        self.0.serve(group, request, here, forward!(claim)).await
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::RenewReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let here = |group: Group, request| async move { leases::renew(&group, request).await };
        self.0.serve(group, request, here, forward!(renew)).await
    }

    async fn complete(
        &self,
        request: Request<v1::CompleteRequest>,
    ) -> Result<Response<v1::CompleteReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let wakes = self.0.wakes.clone();
        let here = |group: Group, request| async move { leases::complete(&group, request, &wakes).await };
        self.0.serve(group, request, here, forward!(complete)).await
    }

    async fn dead(&self, request: Request<v1::DeadRequest>) -> Result<Response<v1::DeadReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let here = |group: Group, request: v1::DeadRequest| async move {
            match shards::head(&group, &request.queue).await? {
                Some(head) => self.dead_in_shards(head, request).await,
                None => rows::dead(group, request).await,
            }
        };
        self.0.serve(group, request, here, forward!(dead)).await
    }

    async fn redrive(
        &self,
        request: Request<v1::RedriveRequest>,
    ) -> Result<Response<v1::RedriveReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let wakes = self.0.wakes.clone();
        let here = |group: Group, request: v1::RedriveRequest| async move {
            if let Some(head) = shards::head(&group, &request.queue).await? {
                return self.redrive_in_shards(head, request).await;
            }
            let queue = queue_id(&group, &request.queue).await?;
            let limit = or(request.limit.into(), u64::from(MAX_ROWS)) as u32;
            let mut from = None;
            if self.0.node.cluster_version() >= redrive::SINCE {
                from = rows::redrive_start(&group, queue, &request).await?;
            }
            let command = RedriveFrom::command(queue, request.key, request.reason, limit, from);
            let reply = submit(&group, command, request.operation).await?;
            let Reply::Redriven(redriven) = reply else { return Err(unexpected(&reply)) };
            wakes.wake(group.number(), queue);
            if let Some((head, _)) = split_name(&request.queue).filter(|_| redriven > 0) {
                reopen(&self.0.node, head).await.map_err(super::failed)?;
            }
            Ok(v1::RedriveReply { redriven })
        };
        self.0.serve(group, request, here, forward!(redrive)).await
    }

    async fn pending(
        &self,
        request: Request<v1::PendingRequest>,
    ) -> Result<Response<v1::PendingReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let here = |group: Group, request: v1::PendingRequest| async move {
            match shards::head(&group, &request.queue).await? {
                Some(head) => self.pending_in_shards(head, request).await,
                None => rows::pending(group, request).await,
            }
        };
        self.0.serve(group, request, here, forward!(pending)).await
    }

    async fn replay(&self, request: Request<v1::ReplayRequest>) -> Result<Response<v1::ReplayReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        let wakes = self.0.wakes.clone();
        let here = |group: Group, request| async move { rows::replay(&group, request, &wakes).await };
        self.0.serve(group, request, here, forward!(replay)).await
    }

    async fn purge(&self, request: Request<v1::PurgeRequest>) -> Result<Response<v1::PurgeReply>, Status> {
        let group = self.0.node.group_of(&request.get_ref().queue);
        self.0.serve(group, request, rows::purge, forward!(purge)).await
    }

    type PutStreamStream = stream::Replies<v1::PutReply>;

    async fn put_stream(
        &self,
        request: Request<Streaming<v1::PutRequest>>,
    ) -> Result<Response<Self::PutStreamStream>, Status> {
        stream::put(&self.0, request).await
    }

    type ConsumeStream = stream::Replies<v1::ConsumeReply>;

    async fn consume(
        &self,
        request: Request<Streaming<v1::ConsumeRequest>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        stream::consume(&self.0, request).await
    }
}

/// `value`, or `default` for the 0 of a field that was left out.
fn or(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value }
}
