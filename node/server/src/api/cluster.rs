//! The cluster service. The leader of group 0 handles it, because it runs the controller.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::v1::{self, cluster_client::ClusterClient, cluster_server::Cluster};
use dolomedes_raft::{
    cluster::{ClusterNode, META, plan::GroupState, worker::is_worker},
    command::{Command, DesiredState, Enrolled, Reply},
    group::Group,
    machine::read::NodeInfo,
    version,
};
use tonic::{Request, Response, Status};

use super::{Answer, Api, Role, read, submit, there, tokens, unexpected};
use crate::results::requeue;

/// How long a call waits for the first round of a new controller.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct ClusterService(pub Api, pub crate::health::Monitor);

impl ClusterService {
    fn require_secure(&self) -> Result<(), Status> {
        match self.0.authority {
            Some(_) => Ok(()),
            None => Err(Status::failed_precondition("this cluster is insecure: it does not use tokens")),
        }
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Answer<v1::StatusReply> {
        let node = self.0.node.clone();
        if request.get_ref().local {
            return Ok(Response::new(local_status(&node, &self.1.current())));
        }
        let here = |group: Group, _| async move {
            let nodes = read(&group, |state| state.nodes()).await?;
            let states = group_states(&node).await?;
            let silent = |number| u64::try_from(node.silent(number).as_millis()).unwrap_or(u64::MAX);
            let members = nodes.iter().map(|info| info.node).collect();
            Ok(v1::StatusReply {
                cluster: format!("{:032x}", node.cluster()),
                nodes: nodes.iter().map(|info| describe_node(info, &states, silent(info.node))).collect(),
                groups: states
                    .iter()
                    .map(|(number, state)| describe_group(*number, state, &members))
                    .collect(),
                answered_by: node.number(),
                cluster_version: version::of_cluster(nodes.iter().map(|info| &info.version))
                    .max(node.cluster_version()),
                cannot_commit: false,
            })
        };
        self.0.rpc.serve(META, request, here, there!(ClusterClient.status)).await
    }

    async fn enrol(&self, request: Request<v1::EnrolRequest>) -> Answer<v1::EnrolReply> {
        let (node, authority) = (self.0.node.clone(), self.0.authority.clone());
        let here = |group: Group, request: v1::EnrolRequest| async move {
            let uuid = <[u8; 16]>::try_from(request.uuid.as_ref())
                .map_err(|_| Status::invalid_argument("uuid must be 16 bytes"))?;
            let uuid = u128::from_be_bytes(uuid);
            let mut token = None;
            if let Some(authority) = &authority {
                token = Some(tokens::check_enrolment(&group, authority, &request, uuid).await?);
            }
            let command =
                Command::EnrolNode { uuid, address: request.address, version: request.version, token };
            let reply = submit(&group, command, None).await?;
            let Reply::Enrolled(Enrolled { node: number, .. }) = reply else {
                return Err(unexpected(&reply));
            };
            let nodes = read(&group, |state| state.nodes()).await?;
            let (ca, certificate) = match &authority {
                Some(own) => super::authority::enrolment(&group, own, number, &request.public_key).await?,
                None => Default::default(),
            };
            Ok(v1::EnrolReply {
                ca,
                certificate,
                cluster: node.cluster().to_be_bytes().to_vec().into(),
                node: number,
                groups: node.initial_groups(),
                members: nodes.iter().map(|info| describe_node(info, &BTreeMap::new(), 0)).collect(),
                voters: u32::try_from(node.wanted_voters()).unwrap_or(0),
            })
        };
        self.0.rpc.serve(META, request, here, there!(ClusterClient.enrol)).await
    }

    async fn create_token(&self, request: Request<v1::CreateTokenRequest>) -> Answer<v1::CreateTokenReply> {
        self.require_secure()?;
        let here = |group, request| tokens::create(group, request, Role::Admin);
        self.0.rpc.serve(META, request, here, there!(ClusterClient.create_token)).await
    }

    async fn create_role_token(
        &self,
        request: Request<v1::CreateRoleTokenRequest>,
    ) -> Answer<v1::CreateTokenReply> {
        self.require_secure()?;
        self.0
            .rpc
            .serve(META, request, tokens::create_with_role, there!(ClusterClient.create_role_token))
            .await
    }

    async fn list_tokens(&self, request: Request<v1::ListTokensRequest>) -> Answer<v1::ListTokensReply> {
        let here = |group: Group, _| tokens::list(group);
        self.0.rpc.serve(META, request, here, there!(ClusterClient.list_tokens)).await
    }

    async fn revoke_token(&self, request: Request<v1::RevokeTokenRequest>) -> Answer<v1::RevokeTokenReply> {
        self.0.rpc.serve(META, request, tokens::revoke, there!(ClusterClient.revoke_token)).await
    }

    async fn remove_node(&self, request: Request<v1::RemoveNodeRequest>) -> Answer<v1::RemoveNodeReply> {
        let store = &self.0.store;
        let here = |group: Group, request: v1::RemoveNodeRequest| async move {
            check_removable(&group, request.node).await?;
            let _turn = store.copying.turn.lock().await;
            if request.exported {
                store
                    .copies()
                    .waive(&group, request.node)
                    .await
                    .map_err(|error| Status::unavailable(format!("{error:#}")))?;
            }
            submit(&group, Command::RemoveNode { node: request.node }, None).await?;
            if request.exported {
                // The controller repeats it.
                let _ = store.copies().end_parts(&group, request.node).await;
                return Ok(v1::RemoveNodeReply { recalled: 0 });
            }
            let recalled = requeue::pages_of(store, &group, request.node).await.map_err(|error| {
                Status::unavailable(format!(
                    "node {} is removed, but some of its pages were not requeued; repeat the call: {error:#}",
                    request.node
                ))
            })?;
            Ok(v1::RemoveNodeReply { recalled })
        };
        self.0.rpc.serve(META, request, here, there!(ClusterClient.remove_node)).await
    }

    async fn drain_node(&self, request: Request<v1::DrainNodeRequest>) -> Answer<v1::DrainNodeReply> {
        let here = |group: Group, request: v1::DrainNodeRequest| async move {
            let wish = match (request.undo, request.for_good) {
                (true, _) => DesiredState::Any,
                (false, false) => DesiredState::Drain,
                (false, true) => DesiredState::Leave,
            };
            if wish == DesiredState::Leave {
                check_removable(&group, request.node).await?;
            }
            let command = Command::SetNode {
                node: request.node,
                address: None,
                version: None,
                wish: Some(wish),
                life: None,
            };
            submit(&group, command, None).await?;
            self.0.node.reread_drain().await;
            Ok(v1::DrainNodeReply {})
        };
        self.0.rpc.serve(META, request, here, there!(ClusterClient.drain_node)).await
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Answer<v1::TransferLeaderReply> {
        let node = self.0.node.clone();
        let here = |_: Group, request: v1::TransferLeaderRequest| async move {
            let moved = node.move_leader(request.group, request.to).await;
            moved.map_err(Status::failed_precondition)?;
            Ok(v1::TransferLeaderReply {})
        };
        self.0.rpc.serve(META, request, here, there!(ClusterClient.transfer_leader)).await
    }
}

async fn check_removable(meta: &Group, node: u64) -> Result<(), Status> {
    let nodes = read(meta, |state| state.nodes()).await?;
    if nodes.iter().all(|other| other.node == node || is_worker(&other.version)) {
        return Err(Status::failed_precondition(
            "the last node that can vote cannot be removed; first add one without --worker",
        ));
    }
    Ok(())
}

/// The state of all groups, on the leader of group 0. A new leader knows none until its controller has made a round.
pub(super) async fn group_states(node: &ClusterNode) -> Result<BTreeMap<u32, GroupState>, Status> {
    let deadline = Instant::now() + node.extend(FIRST_ROUND_TIMEOUT);
    loop {
        let states = node.group_states();
        if !states.is_empty() {
            return Ok(states);
        }
        if Instant::now() >= deadline {
            return Err(Status::unavailable("the leader of group 0 has just been elected; try again"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The cluster status from local state only.
fn local_status(node: &ClusterNode, health: &v1::HealthReply) -> v1::StatusReply {
    let (states, members) = (node.local_group_states(), node.members());
    let numbers = members.keys().copied().collect();
    let describe =
        |(id, address)| v1::Node { id, address, role: role(id, &states) as i32, ..v1::Node::default() };
    v1::StatusReply {
        cluster: format!("{:032x}", node.cluster()),
        nodes: members.into_iter().map(describe).collect(),
        groups: states.iter().map(|(number, state)| describe_group(*number, state, &numbers)).collect(),
        answered_by: node.number(),
        cluster_version: node.cluster_version(),
        cannot_commit: !health.ready && !health.groups.is_empty(),
    }
}

fn role(node: u64, states: &BTreeMap<u32, GroupState>) -> v1::Role {
    let votes = states.values().any(|group| group.voters.contains(&node));
    let learns = states.values().any(|group| group.learners.contains(&node));
    match (votes, learns) {
        (true, _) => v1::Role::Voter,
        (false, true) => v1::Role::Learner,
        (false, false) => v1::Role::Worker,
    }
}

fn describe_node(info: &NodeInfo, states: &BTreeMap<u32, GroupState>, silent_ms: u64) -> v1::Node {
    v1::Node {
        id: info.node,
        address: info.address.clone(),
        role: role(info.node, states) as i32,
        version: info.version.clone(),
        silent_ms,
        draining: info.wish != DesiredState::Any,
    }
}

fn describe_group(number: u32, state: &GroupState, nodes: &BTreeSet<u64>) -> v1::Group {
    let is_there = |member: &u64| nodes.contains(member);
    let changing =
        state.changing || state.leader.is_none() || !state.voters.union(&state.learners).all(is_there);
    let members = state.voters.union(&state.learners).map(|node| v1::Member {
        node: *node,
        votes: state.voters.contains(node),
        behind: state.behind.get(node).copied().unwrap_or(state.last),
    });
    v1::Group {
        group: number,
        leader: state.leader.unwrap_or(0),
        term: state.term,
        last_index: state.last,
        applied_index: state.applied,
        members: members.collect(),
        changing,
    }
}
