//! The planner with spread placement, on a model of a cluster in which every step succeeds.

use std::collections::{BTreeMap, BTreeSet};

use dolomedes_raft::{
    cluster::plan::{GroupState, NodeState, PlanRules, Step, majority_zone, plan},
    command::{DesiredState, placement::Placement},
};
use fastrand::Rng;

struct Model {
    nodes: BTreeMap<u64, NodeState>,
    groups: BTreeMap<u32, GroupState>,
    rules: PlanRules,
    placement: Placement,
}

impl Model {
    /// Node 1 is the sole voter of group 0 and of `groups` queue groups.
    fn new(groups: u32, voters: usize) -> Self {
        let alone = GroupState {
            voters: BTreeSet::from([1]),
            leader: Some(1),
            behind: BTreeMap::from([(1, 0)]),
            ..GroupState::default()
        };
        Self {
            nodes: BTreeMap::new(),
            groups: (0..=groups).map(|group| (group, alone.clone())).collect(),
            rules: PlanRules { voters, ..PlanRules::default() },
            placement: Placement { spread: true, ..Placement::default() },
        }
    }

    /// Adds nodes up to this number. The letters of `zones` are those of nodes 1, 2 and so on.
    fn grow(&mut self, nodes: u64, zones: &str) {
        for node in 1..=nodes {
            self.nodes.entry(node).or_insert(NodeState { silent_ms: 0, wish: DesiredState::Any });
        }
        self.placement.zones = (1..).zip(zones.chars().map(String::from)).collect();
    }

    fn step(&self) -> Option<Step> {
        plan(&self.nodes, &self.groups, &self.rules, &self.placement, &Default::default()).step
    }

    /// Runs the plan to its end, and returns the number of replicas that were copied.
    fn settle(&mut self) -> usize {
        let mut copies = 0;
        for _ in 0..2_000 {
            let Some(step) = self.step() else { return copies };
            let state = self.groups.get_mut(&step.group()).unwrap();
            match step {
                Step::FinishChange { .. } => unreachable!(),
                Step::AddLearner { node, .. } => {
                    assert!(state.learners.insert(node));
                    state.behind.insert(node, 0);
                    copies += 1;
                }
                Step::ChangeVoters { voters, .. } => {
                    let members = &state.voters | &state.learners;
                    assert!(voters.is_subset(&members), "{voters:?} in {state:?}");
                    (state.learners, state.voters) = (&members - &voters, voters);
                }
                Step::RemoveLearner { node, .. } => {
                    assert!(state.learners.remove(&node) && state.leader != Some(node), "{state:?}");
                }
                Step::MoveLeader { to, .. } => {
                    assert!(state.voters.contains(&to));
                    state.leader = Some(to);
                }
            }
        }
        panic!("the plan does not end: {:?}", self.groups);
    }

    /// For each node, the number of queue groups in which `has` holds.
    fn counts(&self, has: impl Fn(&GroupState, u64) -> bool) -> Vec<usize> {
        let count = |node: &u64| self.groups.values().skip(1).filter(|state| has(state, *node)).count();
        self.nodes.keys().map(count).collect()
    }

    fn replicas(&self) -> Vec<usize> {
        self.counts(|state, node| state.voters.contains(&node))
    }

    fn leaders(&self) -> Vec<usize> {
        self.counts(|state, node| state.leader == Some(node))
    }

    fn majorities(&self) -> usize {
        self.groups.values().filter_map(|state| majority_zone(&state.voters, &self.placement.zones)).count()
    }
}

fn gap(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn a_growing_cluster_copies_only_what_the_new_nodes_hold() {
    let mut model = Model::new(12, 3);
    for (nodes, copies, replicas) in [(3, 26, 12), (4, 9, 9), (6, 12, 6), (9, 12, 4), (12, 9, 3)] {
        model.grow(nodes, "");
        assert_eq!(model.settle(), copies, "{nodes} nodes");
        assert_eq!(model.replicas(), vec![replicas; nodes as usize]);
        assert!(gap(&model.leaders()) <= 1, "{:?}", model.leaders());
    }
}

#[test]
fn no_zone_gets_a_majority_if_there_are_enough_zones() {
    for (voters, zones, majorities, replicas) in [
        (3, "aaabbbccc", 0, &[2; 9][..]),
        // Zones come before even numbers.
        (3, "aaabbc", 0, &[2, 2, 2, 3, 3, 6]),
        (5, "aaabbc", 0, &[4, 4, 4, 6, 6, 6]),
        (3, "aaaaab", 7, &[2, 2, 2, 3, 3, 6]),
        (1, "aab", 0, &[2, 2, 2]),
    ] {
        let mut model = Model::new(6, voters);
        model.grow(voters as u64, zones);
        model.settle();
        model.grow(zones.len() as u64, zones);
        model.settle();
        let mut found = model.replicas();
        found.sort_unstable();
        assert_eq!((model.majorities(), &found[..]), (majorities, replicas), "{voters} voters in {zones}");
    }
}

#[test]
fn a_move_waits_for_its_learner_until_that_is_lost() {
    let mut model = Model::new(4, 3);
    model.grow(3, "");
    model.settle();
    model.grow(6, "");
    let Some(Step::AddLearner { group, node }) = model.step() else { panic!("{:?}", model.step()) };
    model.groups.get_mut(&group).unwrap().learners.insert(node);
    assert_eq!(model.step(), None);
    // An election elsewhere neither ends the move nor starts another.
    let other = model.groups.insert(0, GroupState::default()).unwrap();
    assert_eq!(model.step(), None);
    model.groups.insert(0, other);
    // Nor does a restart of one of its nodes.
    for restarting in [node, 3] {
        model.nodes.get_mut(&restarting).unwrap().silent_ms = 60_000;
        assert!(model.settle() == 0 && model.groups[&group].learners.contains(&node));
        model.nodes.get_mut(&restarting).unwrap().silent_ms = 0;
    }
    model.nodes.get_mut(&node).unwrap().silent_ms = model.rules.replace_after_ms;
    model.settle();
    assert!(model.groups.values().all(|state| state.learners.is_empty() && !state.voters.contains(&node)));
}

#[test]
fn a_briefly_silent_node_keeps_its_replicas_and_a_lost_one_does_not() {
    let mut model = Model::new(10, 3);
    model.grow(6, "");
    model.settle();
    for (silent_ms, copies, replicas) in [(299_999, 0, [5; 6]), (300_000, 5, [6, 6, 6, 6, 6, 0])] {
        model.nodes.get_mut(&6).unwrap().silent_ms = silent_ms;
        let in_group_0 = usize::from(copies > 0 && model.groups[&0].voters.contains(&6));
        assert!((copies..=copies + 1).contains(&(model.settle() - in_group_0)));
        assert_eq!((model.replicas(), model.leaders()), (replicas.to_vec(), vec![2, 2, 2, 2, 2, 0]));
    }
}

#[test]
fn a_group_without_a_quorum_does_not_hold_up_the_repair_of_another() {
    let mut model = Model::new(2, 3);
    model.grow(6, "");
    for (group, voters) in [(0, [1, 2, 3]), (1, [1, 5, 6]), (2, [1, 2, 6])] {
        model.groups.get_mut(&group).unwrap().voters = voters.into();
    }
    for lost in [5, 6] {
        model.nodes.get_mut(&lost).unwrap().silent_ms = model.rules.replace_after_ms;
    }
    assert_eq!(model.step(), Some(Step::AddLearner { group: 2, node: 3 }));
}

#[test]
fn two_nodes_keep_all_sole_voters_on_one() {
    let mut model = Model::new(4, 3);
    model.grow(2, "");
    assert_eq!((model.settle(), model.replicas()), (5, vec![4, 0]));
}

#[test]
fn any_history_settles_and_fixed_placement_gathers_the_groups_again() {
    for seed in 0..100 {
        let mut rng = Rng::with_seed(seed);
        let voters = rng.choice([1, 3, 3, 5]).unwrap();
        let mut model = Model::new(rng.u32(1..=8), voters);
        let zones: String = (0..rng.choice([0, 9]).unwrap()).map(|_| rng.char('a'..='d')).collect();
        for nodes in [rng.u64(1..=5), rng.u64(7..=9)] {
            model.grow(nodes, &zones);
            model.settle();
        }
        let gone = rng.choose_multiple(model.nodes.keys().copied(), 2);
        for (node, wish) in gone.iter().zip([DesiredState::Drain, DesiredState::Leave]) {
            model.nodes.get_mut(node).unwrap().wish = wish;
        }
        model.settle();
        model.nodes.retain(|node, _| !gone.contains(node));
        for state in model.groups.values() {
            let present = state.voters.iter().filter(|node| model.nodes.contains_key(node)).count();
            assert_eq!(
                (present, state.voters.len(), state.learners.len()),
                (voters, voters, 0),
                "seed {seed}"
            );
        }
        assert!(!zones.is_empty() || gap(&model.replicas()) <= 1, "seed {seed}: {:?}", model.replicas());
        let zone_size =
            |zone| model.nodes.keys().filter(|node| model.placement.zones.get(node) == Some(zone)).count();
        let all_zones: BTreeSet<&String> = model.placement.zones.values().collect();
        let room: usize = all_zones.into_iter().map(|zone| zone_size(zone).min(voters / 2)).sum();
        assert!(room < voters || model.majorities() == 0, "seed {seed}: {:?}", model.groups);

        model.placement.spread = false;
        model.settle();
        assert!(model.groups.values().all(|state| state.voters == model.groups[&0].voters), "seed {seed}");
    }
}
