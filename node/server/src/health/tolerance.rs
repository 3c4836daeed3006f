//! How many failures a group can take. A core.

use dolomedes_netproto::wire::v1;

/// How many more of a group's voters can fail before it loses its quorum. `None` if it has none, or its voters are not known.
pub fn failures_tolerated(voters: impl Iterator<Item = u64>, nodes: &[v1::NodeHealth]) -> Option<usize> {
    let (mut all, mut up) = (0_usize, 0_usize);
    for voter in voters {
        all += 1;
        up += usize::from(nodes.iter().any(|node| node.id == voter && node.up && !node.cannot_commit));
    }
    up.checked_sub(all / 2 + 1)
}

/// The words for a result of [`failures_tolerated`].
pub fn describe(failures: usize) -> String {
    match failures {
        0 => "survives no failure".to_owned(),
        1 => "survives 1 failure".to_owned(),
        failures => format!("survives {failures} failures"),
    }
}

/// Names the first group that has fewer voters than it has replicas for, as while a new one is copying it.
pub(super) fn lack_of_voters(groups: &[v1::GroupHealth], wanted: usize) -> Option<String> {
    let mut short = groups.iter().filter_map(|group| {
        // The number of voters is odd.
        let possible = wanted.min(group.replicas.len()).saturating_sub(1) / 2 * 2 + 1;
        let count = voters(group).count();
        (1..possible).contains(&count).then_some((group.group, count, possible))
    });
    let (group, count, possible) = short.next()?;
    let others = match short.count() {
        0 => String::new(),
        1 => ", like 1 more group".to_owned(),
        more => format!(", like {more} more groups"),
    };
    Some(format!("group {group} has {count} of {possible} voters until its learners have caught up{others}"))
}

/// The nodes that vote in a group.
pub fn voters(group: &v1::GroupHealth) -> impl Iterator<Item = u64> {
    group.replicas.iter().filter(|replica| replica.votes).map(|replica| replica.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(voters: u64, learners: u64) -> v1::GroupHealth {
        let replica = |node| v1::ReplicaHealth { node, votes: node <= voters, lag: None };
        v1::GroupHealth {
            group: 2,
            replicas: (1..=voters + learners).map(replica).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn only_voters_that_are_up_count() {
        for (voters, learners, down, tolerated) in [
            (1, 2, 0, Some(0)),
            (3, 0, 0, Some(1)),
            (3, 2, 1, Some(0)),
            (3, 2, 2, None),
            (4, 0, 0, Some(1)),
            (5, 0, 0, Some(2)),
            (5, 0, 1, Some(1)),
            (0, 0, 0, None),
        ] {
            let node = |id| v1::NodeHealth { id, up: id > down, ..Default::default() };
            let nodes: Vec<_> = (1..=5).map(node).collect();
            assert_eq!(
                failures_tolerated(super::voters(&group(voters, learners)), &nodes),
                tolerated,
                "{voters} voters, {down} down"
            );
        }
    }

    #[test]
    fn a_group_lacks_voters_only_if_it_could_have_more() {
        for (voters, learners, wanted, lacks) in [
            (1, 0, 3, false),
            (1, 1, 3, false),
            (1, 2, 3, true),
            (1, 2, 1, false),
            (3, 2, 3, false),
            (3, 1, 5, false),
            (3, 2, 4, false),
            (3, 2, 5, true),
            (0, 0, 3, false),
        ] {
            let found = lack_of_voters(&[group(voters, learners)], wanted);
            assert_eq!(found.is_some(), lacks, "{voters} voters and {learners} learners of {wanted}");
        }
    }
}
