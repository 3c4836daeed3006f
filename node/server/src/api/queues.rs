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

use dolomedes_netproto::wire::v1::{self, queues_client::QueuesClient, queues_server::Queues};
use dolomedes_raft::{
    command::{Command, QueueState, Reply, redrive::RedriveFrom, shards::split_name},
    group::Group,
};
use tonic::{Request, Response, Status, Streaming};

use self::{
    names::{own_queue, queue_id},
    rows::MAX_ROWS,
};
use super::{Answer, Api, jobs::shards, page::PAGE_BYTES, readers, submit, there, unexpected};
use crate::jobs::{PREFIX, frontiers::reopen};

pub(super) struct QueueService(pub(super) Api);

/// Runs `$here` on the leader of the queue that a field of the request names.
macro_rules! on_leader {
    ($service:ident.$method:ident($request:ident.$field:ident), $here:expr) => {{
        let group = $service.0.node.group_of(&$request.get_ref().$field);
        $service.0.rpc.serve(group, $request, $here, there!(QueuesClient.$method)).await
    }};
}

#[tonic::async_trait]
impl Queues for QueueService {
    async fn create_queue(&self, request: Request<v1::CreateQueueRequest>) -> Answer<v1::CreateQueueReply> {
        on_leader!(self.create_queue(request.name), rules::create_queue)
    }

    async fn configure_queue(
        &self,
        request: Request<v1::ConfigureQueueRequest>,
    ) -> Answer<v1::ConfigureQueueReply> {
        on_leader!(self.configure_queue(request.queue), rules::configure_queue)
    }

    async fn describe_queue(
        &self,
        request: Request<v1::DescribeQueueRequest>,
    ) -> Answer<v1::QueueDescription> {
        on_leader!(self.describe_queue(request.queue), rules::describe_queue)
    }

    async fn list_queues(&self, request: Request<v1::ListQueuesRequest>) -> Answer<v1::ListQueuesReply> {
        let only = request.get_ref().group;
        let groups = self.0.node.queue_groups().filter(|group| only == 0 || only == *group).collect();
        let queues = listing::list(&self.0, request.metadata(), groups, usize::MAX).await?.queues;
        Ok(Response::new(v1::ListQueuesReply { queues }))
    }

    async fn list_queues_page(
        &self,
        request: Request<v1::ListQueuesPageRequest>,
    ) -> Answer<v1::ListQueuesPageReply> {
        let cursor = request.get_ref().cursor;
        let groups = self.0.node.queue_groups().filter(|group| u64::from(*group) >= cursor).collect();
        listing::list(&self.0, request.metadata(), groups, PAGE_BYTES).await.map(Response::new)
    }

    async fn set_queue_state(
        &self,
        request: Request<v1::SetQueueStateRequest>,
    ) -> Answer<v1::SetQueueStateReply> {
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
            self.0.wakes.wake(group.number(), queue);
            Ok(v1::SetQueueStateReply {})
        };
        on_leader!(self.set_queue_state(request.queue), here)
    }

    async fn drop_queue(&self, request: Request<v1::DropQueueRequest>) -> Answer<v1::DropQueueReply> {
        let here = |group: Group, request: v1::DropQueueRequest| async move {
            let queue = own_queue(&group, &request.queue).await?;
            submit(&group, Command::DropQueue { queue }, request.operation).await?;
            Ok(v1::DropQueueReply {})
        };
        on_leader!(self.drop_queue(request.queue), here)
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Answer<v1::PutReply> {
        let context = crate::observe::MessageContext::current();
        let here = async |group, request| put::put(&group, context.attach(request), &self.0.wakes).await;
        on_leader!(self.put(request.queue), here)
    }

    async fn attach(&self, request: Request<v1::AttachRequest>) -> Answer<v1::AttachReply> {
        let here = async |group, request| consumers::attach(&group, request).await;
        on_leader!(self.attach(request.queue), here)
    }

    async fn claim(&self, request: Request<v1::ClaimRequest>) -> Answer<v1::ClaimReply> {
        let here = async |group, request| leases::claim(&self.0, &group, request).await;
        on_leader!(self.claim(request.queue), here)
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> Answer<v1::RenewReply> {
        let here = async |group, request| leases::renew(&group, request).await;
        on_leader!(self.renew(request.queue), here)
    }

    async fn complete(&self, request: Request<v1::CompleteRequest>) -> Answer<v1::CompleteReply> {
        let here = async |group, request| leases::complete(&group, request, &self.0.wakes).await;
        on_leader!(self.complete(request.queue), here)
    }

    async fn dead(&self, request: Request<v1::DeadRequest>) -> Answer<v1::DeadReply> {
        let here = |group: Group, request: v1::DeadRequest| async move {
            match shards::head(&group, &request.queue).await? {
                Some(head) => self.dead_in_shards(head, request).await,
                None => rows::dead(group, request).await,
            }
        };
        let is_masked = readers::is_reader(&request) && request.get_ref().queue.starts_with(PREFIX);
        let mut reply = on_leader!(self.dead(request.queue), here)?;
        if is_masked {
            readers::mask_dead_letters(&mut reply.get_mut().letters);
        }
        Ok(reply)
    }

    async fn redrive(&self, request: Request<v1::RedriveRequest>) -> Answer<v1::RedriveReply> {
        let here = |group: Group, request: v1::RedriveRequest| async move {
            if let Some(head) = shards::head(&group, &request.queue).await? {
                return self.redrive_in_shards(head, request).await;
            }
            let queue = queue_id(&group, &request.queue).await?;
            let limit = or(request.limit.into(), u64::from(MAX_ROWS)) as u32;
            let from = rows::redrive_start(&group, queue, &request).await?;
            let command = RedriveFrom::command(queue, request.key, request.reason, limit, from);
            let reply = submit(&group, command, request.operation).await?;
            let Reply::Redriven(redriven) = reply else { return Err(unexpected(&reply)) };
            self.0.wakes.wake(group.number(), queue);
            if let Some((head, _)) = split_name(&request.queue).filter(|_| redriven > 0) {
                reopen(&self.0.node, head).await.map_err(super::failed)?;
            }
            Ok(v1::RedriveReply { redriven })
        };
        on_leader!(self.redrive(request.queue), here)
    }

    async fn pending(&self, request: Request<v1::PendingRequest>) -> Answer<v1::PendingReply> {
        let here = |group: Group, request: v1::PendingRequest| async move {
            match shards::head(&group, &request.queue).await? {
                Some(head) => self.pending_in_shards(head, request).await,
                None => rows::pending(group, request).await,
            }
        };
        on_leader!(self.pending(request.queue), here)
    }

    async fn peek(&self, request: Request<v1::PeekRequest>) -> Answer<v1::PeekReply> {
        on_leader!(self.peek(request.queue), rows::peek)
    }

    async fn replay(&self, request: Request<v1::ReplayRequest>) -> Answer<v1::ReplayReply> {
        let here = async |group, request| rows::replay(&group, request, &self.0.wakes).await;
        on_leader!(self.replay(request.queue), here)
    }

    async fn purge(&self, request: Request<v1::PurgeRequest>) -> Answer<v1::PurgeReply> {
        on_leader!(self.purge(request.queue), rows::purge)
    }

    type PutStreamStream = stream::Replies<v1::PutReply>;

    async fn put_stream(&self, request: Request<Streaming<v1::PutRequest>>) -> Answer<Self::PutStreamStream> {
        stream::put(&self.0, request).await
    }

    type ConsumeStream = stream::Replies<v1::ConsumeReply>;

    async fn consume(&self, request: Request<Streaming<v1::ConsumeRequest>>) -> Answer<Self::ConsumeStream> {
        stream::consume(&self.0, request).await
    }
}

/// `value`, or `default` for the 0 of a field that was left out.
fn or(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value }
}
