//! Turns rounds of probes into a verdict. One failed probe or read changes nothing; two in a row do. A core.

use std::{collections::BTreeMap, time::Instant};

use dolomedes_netproto::wire::v1;

use super::tolerance::lack_of_voters;

/// How a summary begins while a group has lost its majority.
pub const NO_QUORUM: &str = "no quorum";
/// How a summary begins while every group works, but with fewer nodes or voters than it should have.
pub const DEGRADED: &str = "degraded";
/// The summary of a node whose disk hangs.
pub const DISK_STALLED: &str = "disk stalled: writes to the data directory do not complete";
/// The summary of a node that is not ready yet.
pub const STARTING: &str = "starting";
const FAILURES: u32 = 2;
/// A node needs a few rounds to notice that an election has ended.
const REFUSALS: u32 = 5;
/// The rounds that an ordinary join may take to add its voters.
const JOIN_ROUNDS: u32 = 4;
/// Nodes that a summary names. It has to fit a gRPC header.
const MAX_NAMED: usize = 10;

pub(super) struct Round {
    pub at: Instant,
    /// One per member, including this node.
    pub probes: Vec<Probe>,
    /// Whether each group served a linearizable read.
    pub reads: Vec<(u32, bool)>,
    pub disk_stalled: bool,
}

pub(super) struct Probe {
    pub node: u64,
    pub address: String,
    /// The groups as that node sees them; `None` if it did not answer.
    pub view: Option<Vec<v1::Group>>,
    /// Whether it has said so.
    pub cannot_commit: bool,
}

pub(super) struct Assessor {
    own: u64,
    /// The configured number of voters per group.
    wanted_voters: usize,
    /// Rounds in a row in which a group lacked voters.
    rounds_lacking: u32,
    peers: BTreeMap<u64, Peer>,
    /// Failed reads in a row, by group.
    failed_reads: BTreeMap<u32, u32>,
}

struct Peer {
    answered: Instant,
    failures: u32,
    /// Rounds in a row in which it could not commit, although this node could.
    refusals: u32,
    /// Kept while the peer is down, so that a worker still knows the voters.
    view: Vec<v1::Group>,
}

impl Assessor {
    pub(super) fn new(own: u64, wanted_voters: usize) -> Self {
        Self { own, wanted_voters, rounds_lacking: 0, peers: BTreeMap::new(), failed_reads: BTreeMap::new() }
    }

    pub(super) fn assess(&mut self, round: &Round) -> v1::HealthReply {
        self.record(round);
        let groups: Vec<_> =
            self.failed_reads.iter().map(|(group, failed)| self.group(*group, *failed < FAILURES)).collect();
        let node = |probe: &Probe| {
            let silent = self.peers.get(&probe.node).map_or_default(|peer| round.at - peer.answered);
            v1::NodeHealth {
                id: probe.node,
                address: probe.address.clone(),
                role: role(probe.node, &groups).to_owned(),
                up: self.is_up(probe.node),
                silent_ms: u64::try_from(silent.as_millis()).unwrap_or(u64::MAX),
                cannot_commit: self.is_up(probe.node)
                    && self.peers.get(&probe.node).is_some_and(|peer| peer.refusals >= REFUSALS),
            }
        };
        let nodes: Vec<_> = round.probes.iter().map(node).collect();

        let lack = lack_of_voters(&groups, self.wanted_voters);
        self.rounds_lacking = if lack.is_some() { self.rounds_lacking.saturating_add(1) } else { 0 };
        let lack = lack.filter(|_| self.rounds_lacking > JOIN_ROUNDS);
        v1::HealthReply {
            ready: !round.disk_stalled && groups.iter().all(|group| group.available),
            summary: if round.disk_stalled {
                DISK_STALLED.to_owned()
            } else {
                summary(&nodes, &groups, lack)
            },
            answered_by: self.own,
            disk_stalled: round.disk_stalled,
            nodes,
            groups,
        }
    }

    fn record(&mut self, round: &Round) {
        self.peers.retain(|node, _| round.probes.iter().any(|probe| probe.node == *node));
        let can_commit = round.reads.iter().all(|(_, served)| *served);
        for probe in &round.probes {
            let answered = |view, refusals| Peer { answered: round.at, failures: 0, refusals, view };
            let peer = self.peers.entry(probe.node).or_insert_with(|| answered(Vec::new(), 0));
            let refusals =
                if probe.cannot_commit && can_commit { peer.refusals.saturating_add(1) } else { 0 };
            match &probe.view {
                Some(view) => *peer = answered(view.clone(), refusals),
                None => peer.failures = peer.failures.saturating_add(1),
            }
        }
        for &(group, served) in &round.reads {
            let failed = self.failed_reads.entry(group).or_insert(FAILURES);
            *failed = if served { 0 } else { failed.saturating_add(1) };
        }
    }

    fn is_up(&self, node: u64) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.failures < FAILURES)
    }

    fn group(&self, group: u32, available: bool) -> v1::GroupHealth {
        // Only a leader knows the lag. Without one, the longest log has the newest membership.
        let views = self.peers.iter().filter_map(|(&node, peer)| {
            let view = peer.view.iter().find(|view| view.group == group)?;
            Some((available && view.leader == node && self.is_up(node), view))
        });
        let unknown = v1::Group::default();
        let (led, view) = views
            .max_by_key(|(led, view)| (led.then_some(view.term), view.last_index))
            .unwrap_or((false, &unknown));
        let mut voters: Vec<u64> =
            view.members.iter().filter(|member| member.votes).map(|member| member.node).collect();
        if voters.is_empty() {
            // No member of the group has answered yet, so the voters are among the silent nodes.
            voters.extend(self.peers.keys().filter(|node| !self.is_up(**node)));
        }
        let up = voters.iter().filter(|node| self.is_up(**node)).count();
        let replica = |member: &v1::Member| v1::ReplicaHealth {
            node: member.node,
            votes: member.votes,
            lag: (led && self.is_up(member.node)).then_some(member.behind),
        };
        v1::GroupHealth {
            group,
            leader: if led { view.leader } else { 0 },
            term: view.term,
            available,
            quorum: available || voters.is_empty() || 2 * up > voters.len(),
            replicas: view.members.iter().map(replica).collect(),
        }
    }
}

fn role(node: u64, groups: &[v1::GroupHealth]) -> &'static str {
    let replicas = groups.iter().flat_map(|group| &group.replicas).filter(|replica| replica.node == node);
    match replicas.map(|replica| replica.votes).max() {
        Some(true) => "voter",
        Some(false) => "learner",
        None => "worker",
    }
}

fn summary(nodes: &[v1::NodeHealth], groups: &[v1::GroupHealth], lack: Option<String>) -> String {
    let unavailable: Vec<_> =
        groups.iter().filter(|group| !group.available).map(|group| group.group.to_string()).collect();
    let state = if groups.iter().any(|group| !group.quorum) {
        NO_QUORUM.to_owned()
    } else if !unavailable.is_empty() {
        format!("no leader in group {}", unavailable.join(", "))
    } else if nodes.iter().all(|node| node.up) {
        let stuck = nodes.iter().find(|node| node.cannot_commit);
        let stuck = stuck.map(|node| {
            format!(
                "node {} ({}) is up but cannot commit; see its /readyz and its log",
                node.id, node.address
            )
        });
        return match stuck.or(lack) {
            Some(lack) => format!("{DEGRADED}: {lack}"),
            None => format!("healthy: {0} of {0} nodes up", nodes.len()),
        };
    } else {
        DEGRADED.to_owned()
    };
    let down = || nodes.iter().filter(|node| !node.up);
    let mut named: Vec<_> =
        down().take(MAX_NAMED).map(|node| format!("node {} ({})", node.id, node.address)).collect();
    if down().count() > MAX_NAMED {
        named.push(format!("{} more", down().count() - MAX_NAMED));
    }
    match named.as_slice() {
        [] => state,
        [one] => format!("{state}: {one} is down"),
        [others @ .., last] => format!("{state}: {} and {last} are down", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 to 3 vote and believe that node 1 leads. Node 4 is a worker.
    fn round(down: &[u64], served: bool) -> Round {
        let members = (1..=3).map(|node| v1::Member { node, votes: true, behind: 0 }).collect();
        let voter = v1::Group { leader: 1, term: 2, last_index: 9, members, ..Default::default() };
        let probe = |node| Probe {
            node,
            address: format!("n{node}:1"),
            cannot_commit: false,
            view: (!down.contains(&node))
                .then(|| vec![if node == 4 { v1::Group::default() } else { voter.clone() }]),
        };
        let probes = (1..=4).map(probe).collect();
        Round { at: Instant::now(), probes, reads: vec![(0, served)], disk_stalled: false }
    }

    #[test]
    fn two_bad_rounds_change_the_verdict_and_one_good_round_restores_it() {
        for (down, served, summary, known_lags) in [
            (&[3][..], true, "degraded: node 3 (n3:1) is down", 2),
            (&[], false, "no leader in group 0", 0),
            (&[1], false, "no leader in group 0: node 1 (n1:1) is down", 0),
            (&[2, 3], false, "no quorum: node 2 (n2:1) and node 3 (n3:1) are down", 0),
            // Only this node cannot reach them.
            (&[2, 3], true, "degraded: node 2 (n2:1) and node 3 (n3:1) are down", 1),
            (&[1, 2, 3], false, "no quorum: node 1 (n1:1), node 2 (n2:1) and node 3 (n3:1) are down", 0),
        ] {
            let mut assessor = Assessor::new(4, 3);
            assessor.assess(&round(&[], true));
            assert_eq!(assessor.assess(&round(down, served)).summary, "healthy: 4 of 4 nodes up");
            let health = assessor.assess(&round(down, served));
            let lags = health.groups[0].replicas.iter().filter_map(|replica| replica.lag).count();
            assert_eq!((health.ready, health.summary.as_str(), lags), (served, summary, known_lags));
            assert!(assessor.assess(&round(&[], true)).ready);
        }
    }

    #[test]
    fn a_group_that_keeps_lacking_voters_is_degraded() {
        let mut copying = round(&[], true);
        for view in copying.probes.iter_mut().flat_map(|probe| probe.view.iter_mut().flatten()) {
            view.members.iter_mut().for_each(|member| member.votes = member.node == 1);
        }
        let mut assessor = Assessor::new(4, 3);
        for _ in 0..JOIN_ROUNDS {
            assert!(assessor.assess(&copying).summary.starts_with("healthy"));
        }
        let health = assessor.assess(&copying);
        assert!(
            health.ready && health.summary.starts_with("degraded: group 0 has 1 of 3 voters"),
            "{health:?}"
        );
        assert!(assessor.assess(&round(&[], true)).summary.starts_with("healthy"));
    }

    #[test]
    fn a_member_that_keeps_failing_to_commit_is_degraded() {
        let stuck = |served| {
            let mut round = round(&[], served);
            round.probes[2].cannot_commit = true;
            round
        };
        let mut assessor = Assessor::new(4, 3);
        // An election is no fault of that member.
        (0..10).for_each(|_| _ = assessor.assess(&stuck(false)));
        for _ in 1..REFUSALS {
            assert!(assessor.assess(&stuck(true)).summary.starts_with("healthy"));
        }
        let health = assessor.assess(&stuck(true));
        assert!(
            health.nodes[2].cannot_commit && health.summary.starts_with("degraded: node 3 (n3:1) is up but"),
            "{health:?}"
        );
        assert!(assessor.assess(&round(&[], true)).summary.starts_with("healthy"));
    }

    #[test]
    fn a_worker_that_starts_during_an_outage_is_never_ready() {
        let mut assessor = Assessor::new(4, 3);
        assert!(!assessor.assess(&round(&[1, 2, 3], false)).ready);
        assert!(assessor.assess(&round(&[1, 2, 3], false)).summary.starts_with(NO_QUORUM));
    }

    #[test]
    fn a_stalled_disk_is_not_ready() {
        let health = Assessor::new(1, 3).assess(&Round { disk_stalled: true, ..round(&[], true) });
        assert_eq!((health.ready, health.summary.as_str()), (false, DISK_STALLED));
    }
}
