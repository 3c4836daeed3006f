//! The output of `cluster status` and `cluster members`.

use anyhow::Context as _;
use dolomedes_netproto::{
    call,
    wire::{
        Client,
        ext::{DescribeNodesRequest, NodeView, node_views_client::NodeViewsClient},
        v1,
    },
};
use dolomedes_raft::{cluster::worker::is_worker, version};
use dolomedes_server::health::{NO_QUORUM, tolerance::failures_tolerated};
use serde_json::{Value, json};

use super::placement;
use crate::cli::optional;

/// The replication state, with what probes add to it: consensus alone cannot tell an idle replica from a dead one.
pub(super) struct Report {
    status: v1::StatusReply,
    /// Empty if the node has not answered.
    health: v1::HealthReply,
    /// `None` in a local status, or after a warning.
    placement: Option<v1::PlacementStatus>,
    /// Of the nodes that answer and are new enough.
    views: Vec<NodeView>,
    local: bool,
}

impl Report {
    pub(super) async fn fetch(client: &Client, local: bool) -> anyhow::Result<Self> {
        let mut status = match local {
            true => client.status_seen_by_member().await?,
            false => client.status().await.context(
                "cannot get the cluster status; `--local --data-dir DIR` shows one node's view without a leader",
            )?,
        };
        let describe = |to| call!(to, NodeViewsClient.describe_nodes(DescribeNodesRequest::default()));
        let (placement, health, views) = tokio::join!(
            async { if local { None } else { placement::fetch(client).await } },
            optional::fetch(client, "which nodes are up", super::health::fetch(client)),
            optional::fetch(client, "the round trips", client.read(describe)),
        );
        let views = views.map_or_default(|views| views.into_inner().nodes);
        let mut health = health.unwrap_or_default();
        if !local && placement.is_none() {
            health = super::health::confirm(client, health).await?;
        }
        for node in status.nodes.iter_mut().filter(|_| local) {
            let Some(probed) = health.nodes.iter().find(|probed| probed.id == node.id) else { continue };
            node.silent_ms = probed.silent_ms;
            // A node without a replica knows the others' roles only from its probes.
            match (node.role(), probed.role.as_str()) {
                (v1::Role::Worker, "voter") => node.set_role(v1::Role::Voter),
                (v1::Role::Worker, "learner") => node.set_role(v1::Role::Learner),
                _ => {}
            }
        }
        Ok(Self { status, health, placement, views, local })
    }

    fn view(&self, id: u64) -> Option<&NodeView> {
        self.views.iter().find(|view| view.id == id)
    }

    fn zone(&self, id: u64) -> Option<&String> {
        let placed = self.placement.iter().flat_map(|status| &status.nodes).find(|placed| placed.id == id);
        placed
            .map(|placed| &placed.zone)
            .or(self.view(id).map(|view| &view.zone))
            .filter(|zone| !zone.is_empty())
    }

    fn is_up(&self, id: u64) -> Option<bool> {
        self.health.nodes.iter().find(|node| node.id == id).map(|node| node.up)
    }

    fn probed(&self, group: &v1::Group) -> Option<&v1::GroupHealth> {
        self.health.groups.iter().find(|probed| probed.group == group.group)
    }

    fn has_quorum(&self, group: &v1::Group) -> Option<bool> {
        self.probed(group).map(|probed| probed.quorum)
    }

    fn failures_tolerated(&self, group: &v1::Group) -> Option<usize> {
        let voters = group.members.iter().filter(|member| member.votes).map(|member| member.node);
        failures_tolerated(voters, &self.health.nodes)
    }

    /// A partitioned node may still report its last leader.
    fn leader(&self, group: &v1::Group) -> Option<u64> {
        let stale = self.local && self.has_quorum(group) == Some(false);
        (group.leader != 0 && !stale).then_some(group.leader)
    }

    /// Known only to a leader, and only for a node that is up.
    fn lag(&self, group: &v1::Group, member: &v1::Member) -> Option<u64> {
        if self.local && self.leader(group)? != self.status.answered_by {
            return self.probed(group)?.replicas.iter().find(|replica| replica.node == member.node)?.lag;
        }
        (self.is_up(member.node) != Some(false)).then_some(member.behind)
    }

    fn summary(&self) -> Option<String> {
        Some(self.health.summary.clone()).filter(|summary| !summary.is_empty())
    }

    pub(super) fn json(&self) -> Value {
        let node = |node: &v1::Node| {
            let mut value = node_as_json(node);
            value["up"] = self.is_up(node.id).into();
            let view = self.view(node.id);
            value["zone"] = json!(self.zone(node.id));
            value["labels"] = json!(view.map(|view| &view.labels));
            value["round_trips_ms"] = json!(view.map(|view| &view.round_trips_ms));
            value["unreachable_from"] = json!(view.map(|view| &view.unreachable_from));
            value
        };
        json!({
            "cluster": self.status.cluster,
            "cluster_version": self.status.cluster_version,
            "answered_by": self.status.answered_by,
            "health": self.summary(),
            "placement": self.placement.as_ref().map(placement::as_json),
            "nodes": self.status.nodes.iter().map(node).collect::<Value>(),
            "groups": self.status.groups.iter().map(|group| self.group_json(group)).collect::<Value>(),
        })
    }

    fn group_json(&self, group: &v1::Group) -> Value {
        let member = |member: &v1::Member| {
            let lag = self.lag(group, member);
            // `behind` is always a number. Where the lag is unknown, it is the upper bound.
            let behind = lag.unwrap_or(group.last_index);
            json!({"node": member.node, "votes": member.votes, "behind": behind, "lag": lag})
        };
        json!({
            "group": group.group,
            "leader": self.leader(group),
            "quorum": self.has_quorum(group),
            "failures_tolerated": self.failures_tolerated(group),
            "term": group.term,
            "last_index": group.last_index,
            "applied_index": group.applied_index,
            "members": group.members.iter().map(member).collect::<Value>(),
            "changing": group.changing,
        })
    }

    pub(super) fn text(&self) -> String {
        let status = &self.status;
        let mut lines =
            vec![format!("cluster {} (cluster version {})", status.cluster, status.cluster_version)];
        lines.extend(status.nodes.iter().map(|node| self.node_line(node)));
        lines.extend(status.groups.iter().map(|group| self.group_line(group)));
        lines.extend(
            self.placement
                .iter()
                .flat_map(dolomedes_server::health::placement::notes)
                .map(|note| note.to_string()),
        );
        lines.extend(self.summary());
        lines.extend(upgrade_notice(&status.nodes));
        lines.join("\n")
    }

    fn node_line(&self, node: &v1::Node) -> String {
        let led = self.status.groups.iter().filter(|group| self.leader(group) == Some(node.id));
        let led: Vec<String> = led.map(|group| group.group.to_string()).collect();
        let view = self.view(node.id);
        let notes = [
            max_cluster_version(node).map(|max| format!("{} (supports version {max})", release(node))),
            self.zone(node.id).map(|zone| format!("zone {zone}")),
            view.map(|view| view.labels.join(" ")).filter(|labels| !labels.is_empty()),
            (!led.is_empty()).then(|| format!("leads {}", led.join(", "))),
            view.and_then(round_trips),
            view.filter(|view| !view.unreachable_from.is_empty())
                .map(|_| "reached through a tunnel".to_owned()),
            node.draining.then(|| "draining".to_owned()),
            (self.is_up(node.id) == Some(false)).then(|| "down".to_owned()),
            (node.silent_ms > 2_000).then(|| format!("silent for {} s", node.silent_ms / 1_000)),
        ];
        let notes: Vec<String> = notes.into_iter().flatten().collect();
        format!("  node {:<6} {:<8} {:<24} {}", node.id, role_as_text(node), node.address, notes.join("  "))
    }

    fn group_line(&self, group: &v1::Group) -> String {
        let leader = self.leader(group);
        let state = match leader {
            Some(leader) => format!("led by node {leader}, last index {}", group.last_index),
            None if self.has_quorum(group) == Some(false) => NO_QUORUM.to_owned(),
            None => "no leader".to_owned(),
        };
        let follower = |member: &v1::Member| match self.lag(group, member) {
            Some(lag) => format!("node {} lag {lag}", member.node),
            None if self.is_up(member.node) == Some(false) => format!("node {} down", member.node),
            None => format!("node {} lag unknown", member.node),
        };
        let follower = |member: &v1::Member| follower(member) + if member.votes { "" } else { " (learner)" };
        let followers: Vec<String> =
            group.members.iter().filter(|member| Some(member.node) != leader).map(follower).collect();
        let changing =
            if group.changing && leader.is_some() { "; membership change in progress" } else { "" };
        let separator = if followers.is_empty() { "" } else { "; " };
        let tolerance = self
            .failures_tolerated(group)
            .map(|failures| format!("; {}", dolomedes_server::health::tolerance::describe(failures)));
        let tolerance = tolerance.unwrap_or_default();
        format!("  group {:<3} {state}{separator}{}{changing}{tolerance}", group.group, followers.join(", "))
    }
}

fn round_trips(view: &NodeView) -> Option<String> {
    let (shortest, longest) = view.round_trips_ms.values().min().zip(view.round_trips_ms.values().max())?;
    Some(if shortest == longest {
        format!("round trip {longest} ms")
    } else {
        format!("round trips {shortest}-{longest} ms")
    })
}

/// The role in JSON, where `worker` is any node without a replica.
fn role(node: &v1::Node) -> &'static str {
    match node.role() {
        v1::Role::Voter => "voter",
        v1::Role::Learner => "learner",
        v1::Role::Worker => "worker",
        v1::Role::Unspecified => "unknown",
    }
}

/// Whether the node has no replica but may get one. A local status lacks the release, which tells spares from workers.
fn is_spare(node: &v1::Node) -> Option<bool> {
    match node.role() {
        v1::Role::Worker => (!node.version.is_empty()).then(|| !is_worker(&node.version)),
        _ => Some(false),
    }
}

fn role_as_text(node: &v1::Node) -> &'static str {
    match is_spare(node) {
        Some(true) => "spare",
        Some(false) => role(node),
        None => "nonvoter",
    }
}

/// The node's release without the cluster version suffix.
fn release(node: &v1::Node) -> &str {
    version::parse(&node.version).0
}

/// The newest cluster version that the node supports. A local status does not include it.
fn max_cluster_version(node: &v1::Node) -> Option<u32> {
    (!node.version.is_empty()).then(|| version::supported(&node.version))
}

/// Names the nodes that hold back the cluster version, if any do.
fn upgrade_notice(nodes: &[v1::Node]) -> Option<String> {
    let newest = nodes.iter().filter_map(max_cluster_version).max()?;
    let outdated = nodes.iter().filter(|node| max_cluster_version(node) < Some(newest));
    let outdated: Vec<String> = outdated.map(|node| format!("node {}", node.id)).collect();
    (!outdated.is_empty())
        .then(|| format!("to reach cluster version {newest}, upgrade {}", outdated.join(", ")))
}

pub(super) fn node_as_json(node: &v1::Node) -> Value {
    json!({
        "id": node.id,
        "address": node.address,
        "role": role(node),
        "spare": is_spare(node),
        "version": release(node),
        "max_cluster_version": max_cluster_version(node),
        "silent_ms": node.silent_ms,
        "draining": node.draining,
    })
}

pub(super) fn node_as_text(node: &v1::Node) -> String {
    let silent = match node.silent_ms / 1_000 {
        0 => "-".to_owned(),
        seconds => format!("{seconds}s"),
    };
    format!("{:<6} {:<8} {:<24} {:<10} {silent}", node.id, role_as_text(node), node.address, release(node))
}
