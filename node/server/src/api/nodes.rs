//! The service that says where each node is, and how it reaches the others.

use std::time::Duration;

use dolomedes_netproto::wire::ext::{
    DescribeNodesRequest, NodeView, NodeViewList, node_views_client::NodeViewsClient,
    node_views_server::NodeViews,
};
use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::{Request, Response};

use super::{Answer, Api, there};

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct NodeViewService(pub Api);

#[tonic::async_trait]
impl NodeViews for NodeViewService {
    async fn describe_nodes(&self, request: Request<DescribeNodesRequest>) -> Answer<NodeViewList> {
        let Api { node, supervisor, rpc, .. } = &self.0;
        if request.get_ref().node == 0 {
            let ask = |id| {
                timeout(
                    node.extend(TIMEOUT),
                    self.describe_nodes(Request::new(DescribeNodesRequest { node: id })),
                )
            };
            let replies = join_all(node.paths().peers().into_keys().chain([node.number()]).map(ask)).await;
            let nodes =
                replies.into_iter().flatten().flatten().flat_map(|reply| reply.into_inner().nodes).collect();
            return Ok(Response::new(NodeViewList { nodes }));
        }

        let here = |_| async {
            let view = NodeView {
                id: node.number(),
                zone: supervisor.zone().to_string(),
                labels: supervisor.policy.labels.clone(),
                round_trips_ms: node.paths().round_trips_ms(),
                unreachable_from: node.paths().blocked_peers(),
            };
            Ok(NodeViewList { nodes: vec![view] })
        };
        rpc.serve_on(request.get_ref().node, request, here, there!(NodeViewsClient.describe_nodes)).await
    }
}
