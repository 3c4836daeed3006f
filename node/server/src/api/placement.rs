//! The Placement service. The leader of group 0 handles it, because it runs the controller.

use std::collections::{BTreeMap, BTreeSet};

use dolomedes_netproto::wire::v1::{
    self, PlacementMode, placement_client::PlacementClient, placement_server::Placement,
};
use dolomedes_raft::{
    cluster::{
        META,
        plan::{GroupState, majority_zone},
        worker::is_worker,
    },
    command::{Command, MAX_VOTERS, placement::SetPlacement},
    group::Group,
    machine::read::NodeInfo,
};
use tonic::{Request, Status};

use super::{Answer, Api, read, submit, there};

pub(super) struct PlacementService(pub Api);

#[tonic::async_trait]
impl Placement for PlacementService {
    async fn get_placement(&self, request: Request<v1::GetPlacementRequest>) -> Answer<v1::PlacementStatus> {
        let there = there!(PlacementClient.get_placement);
        self.0.rpc.serve(META, request, |meta, _| self.status(meta), there).await
    }

    async fn set_placement(&self, request: Request<v1::SetPlacementRequest>) -> Answer<v1::PlacementStatus> {
        let last_group = request.get_ref().groups;
        let spread = match request.get_ref().mode() {
            PlacementMode::Spread => Some(true),
            PlacementMode::Fixed => Some(false),
            PlacementMode::Unspecified if last_group > 0 => None,
            PlacementMode::Unspecified => {
                return Err(Status::invalid_argument("mode must be FIXED or SPREAD, unless groups is set"));
            }
        };
        let here = |meta: Group, _| async move {
            let founders = if last_group > 0 {
                meta.metrics().voters.into_iter().take(MAX_VOTERS).collect()
            } else {
                Vec::new()
            };
            let set = Command::SetPlacement(SetPlacement {
                spread,
                last_group,
                founders,
                ..SetPlacement::default()
            });
            submit(&meta, set, None).await?;
            self.0.node.update_groups().await.map_err(Status::unavailable)?;
            self.status(meta).await
        };
        self.0.rpc.serve(META, request, here, there!(PlacementClient.set_placement)).await
    }
}

impl PlacementService {
    async fn status(&self, meta: Group) -> Result<v1::PlacementStatus, Status> {
        let (nodes, placement) = read(&meta, |state| Ok((state.nodes()?, state.placement()?))).await?;
        let groups = super::cluster::group_states(&self.0.node).await?;
        let plan = self.0.node.plan(&groups, &nodes, &placement);
        let is_stable = |state: &GroupState| state.leader.is_some() && !state.changing;
        let describe = |node: &NodeInfo| describe(node, placement.zones.get(&node.node), &groups);
        let nodes: Vec<_> = nodes.iter().filter(|node| !is_worker(&node.version)).map(describe).collect();
        let zones: BTreeSet<&str> = nodes.iter().map(|node| node.zone.as_str()).collect();
        let majorities = groups.iter().filter(|_| zones.len() > 1).filter_map(|(group, state)| {
            Some((*group, majority_zone(&state.voters, &placement.zones)?.to_owned()))
        });
        let last_group = placement.added.keys().last().copied().unwrap_or(self.0.node.initial_groups());
        Ok(v1::PlacementStatus {
            groups: last_group,
            mode: if placement.spread { PlacementMode::Spread } else { PlacementMode::Fixed }.into(),
            settled: plan.step.is_none()
                && plan.moving.is_none()
                && groups.values().all(is_stable)
                && groups.contains_key(&last_group),
            moving: plan.moving.and_then(|(group, wanted)| {
                let voters = &groups.get(&group)?.voters;
                let (from, to) = (voters.difference(&wanted), wanted.difference(voters));
                Some(v1::GroupMove { group, from: from.copied().collect(), to: to.copied().collect() })
            }),
            zone_majorities: majorities.collect(),
            missing_parts: placement.missing_parts(),
            leaderless: groups
                .iter()
                .filter(|(_, state)| state.leader.is_none())
                .map(|(group, _)| *group)
                .collect(),
            nodes,
        })
    }
}

fn describe(node: &NodeInfo, zone: Option<&String>, groups: &BTreeMap<u32, GroupState>) -> v1::NodePlacement {
    let id = node.node;
    let groups_where = |has: &dyn Fn(&GroupState) -> bool| {
        groups.iter().filter(|(_, state)| has(state)).map(|(group, _)| *group).collect()
    };
    v1::NodePlacement {
        id,
        address: node.address.clone(),
        zone: zone.cloned().unwrap_or_default(),
        votes: groups_where(&|state| state.voters.contains(&id)),
        learns: groups_where(&|state| state.learners.contains(&id)),
        leads: groups_where(&|state| state.leader == Some(id)),
    }
}
