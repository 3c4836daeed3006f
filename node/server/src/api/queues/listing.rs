//! Listing queues. Each group's leader lists its own, and one group always fits a page.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{group::Group, machine::read::QueueInfo};
use tonic::{Request, Status, metadata::MetadataMap};

use super::{QueuesClient, rules::describe};
use crate::api::{Api, page, read, there};

/// Lists whole groups for as long as they fit into `max_bytes`.
pub(super) async fn list(
    api: &Api,
    metadata: &MetadataMap,
    groups: Vec<u32>,
    max_bytes: usize,
) -> Result<v1::ListQueuesPageReply, Status> {
    let (mut queues, mut bytes) = (Vec::new(), 0);
    for group in groups {
        let mut request = Request::new(v1::ListQueuesRequest { group });
        *request.metadata_mut() = metadata.clone();
        let forward = there!(QueuesClient.list_queues);
        let found = api.rpc.serve(group, request, list_group, forward).await?.into_inner().queues;
        bytes += found.iter().map(page::size).sum::<usize>();
        if bytes > max_bytes && !queues.is_empty() {
            return Ok(v1::ListQueuesPageReply { queues, next: group.into() });
        }
        queues.extend(found);
    }
    Ok(v1::ListQueuesPageReply { queues, next: 0 })
}

async fn list_group(group: Group, _: v1::ListQueuesRequest) -> Result<v1::ListQueuesReply, Status> {
    let queues = read(&group, |state| {
        let described = |info: QueueInfo| state.spec(info.id).map(|spec| describe(info, spec.as_ref()));
        state.queues()?.into_iter().map(described).collect()
    });
    Ok(v1::ListQueuesReply { queues: queues.await? })
}
