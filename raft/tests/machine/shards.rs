//! Heads and shards, all in one state machine. The simulator tests them with their coordinator and forwarder.

use std::collections::BTreeSet;

use bytes::Bytes;
use dolomedes_raft::{
    command::{
        Command, QueueConfig, QueueState, Reply,
        shards::{Acknowledged, Action, Query, Settings, owner, shard_name, slot_of, split_name},
    },
    machine::read::{QueueInfo, State},
};

use super::transcripts::{Scenario, Words};

const GROUPS: [u32; 2] = [1, 2];

/// `QUEUE ACTION`, with the arguments that a coordinator or forwarder would read now.
pub(super) fn command(state: &State<'_>, config: &QueueConfig, words: &mut Words<'_>) -> Command {
    let name = words.next();
    let (job, group) = split_name(name).unwrap_or((name, 0));
    let report = |name: &str| state.shard_report(&Query { with_spec: true, ..Query::of(name) }, 0).unwrap();
    let mut head = report(job).head.unwrap_or_default();
    let delivery = |from, to| {
        let deliveries = state.outbox(&shard_name(job, from), &BTreeSet::new()).unwrap().deliveries;
        deliveries.into_iter().find(|(receiver, _)| *receiver == to).unwrap().1
    };
    let action = match words.next() {
        "create" => Action::Create(Box::new(Settings::new(GROUPS.into(), config, Some(Bytes::new()), None))),
        "configure" => {
            head.settings.grant = head.state.ledger[group as usize - 1].grant;
            Action::Configure(Box::new(head.settings))
        }
        "seeded" => Action::Seeded(()),
        "deliver" => Action::Deliver(delivery(words.number(), group)),
        "acknowledge" => {
            let to = words.number();
            Action::Acknowledge(Acknowledged {
                upto: [(to, delivery(group, to).batches.last().unwrap().sequence)].into(),
            })
        }
        "end" => Action::End(report(name).shard.unwrap().changes),
        "record" => {
            for entry in &mut head.state.ledger {
                entry.summary = report(&shard_name(job, entry.group)).shard.unwrap();
            }
            Action::Record(head.state)
        }
        "reopen" => Action::Reopen(()),
        "restored" => Action::Restored(()),
        other => panic!("unknown action {other}"),
    };
    action.to_command(name, head.id)
}

/// The job `job/q` with two shards. In lines, `ONE` and `TWO` stand for a key of each.
struct Job(Scenario);

impl Job {
    fn new() -> Self {
        let mut job = Self(Scenario::new());
        job.run("shards job/q create finishes\nshards job/q#1 configure\nshards job/q#2 configure\nattach 1");
        job.run("shards job/q#1 seeded\nshards job/q#2 seeded");
        job
    }

    /// Returns the last command and its reply.
    fn run(&mut self, lines: &str) -> (Command, Reply) {
        let key = |group| {
            ('a'..='z')
                .map(String::from)
                .find(|key| owner(&GROUPS, slot_of(key.as_bytes())) == group)
                .unwrap()
        };
        let lines = lines.replace("ONE", &key(1)).replace("TWO", &key(2));
        let (mut entry, mut replies) =
            lines.lines().filter_map(|line| self.0.apply(line.trim())).last().unwrap();
        (entry.commands.remove(0), replies.remove(0))
    }

    fn repeat(&mut self, command: Command) -> Reply {
        self.0.node.run(0, command)
    }

    fn info(&self, name: &str) -> QueueInfo {
        let state = self.0.node.state();
        state.queue(state.queue_by_name(name).unwrap().unwrap()).unwrap().unwrap()
    }

    /// Completes the next message of a shard with these hints. Returns whether there was one.
    fn visit(&mut self, shard: &str, sequence: u64, hints: &str) -> bool {
        let (_, Reply::Claimed(claimed)) = self.run(&format!("claim {shard} w1 1x1")) else {
            panic!("no claim")
        };
        let Some(grant) = claimed.grants.first() else { return false };
        let (key, id) = (String::from_utf8_lossy(&grant.lease.key), grant.messages[0].id);
        let result =
            format!("{key}@{} {}.{}=done~{sequence}?{hints}", grant.lease.fence, id.index, id.ordinal);
        self.run(&format!("complete {shard} w1 release {result}"));
        true
    }
}

const FORWARD: &str = "shards job/q#2 deliver 1\nshards job/q#1 acknowledge 2";

#[test]
fn an_end_holds_only_if_nothing_has_happened_since_the_first_pass() {
    let mut job = Job::new();
    let (end, _) = job.run("shards job/q#1 end");
    assert_eq!(job.info("job/q#1").state, QueueState::Finished);
    job.run("put job/q#1 TWO/x#1");
    assert_eq!((job.info("job/q#1").state, job.info("job/q#1").counters.accepted), (QueueState::Running, 0));
    job.run(FORWARD);
    std::assert_matches!(job.repeat(end), Reply::Refused(_));
    std::assert_matches!(job.run("shards job/q#2 end").1, Reply::Refused(_));
    job.run("shards job/q record");
    assert_eq!(job.info("job/q").counters.ready, 1);
}

#[test]
fn a_reference_from_another_shard_counts_once_however_often_it_is_delivered() {
    let mut job = Job::new();
    job.run("put job/q#1 ONE/x#1 TWO/target#2?round:0");
    job.visit("job/q#1", 1, "of:1,memory:m,to:2,slot:1");
    let (delivery, _) = job.run("shards job/q#2 deliver 1");
    assert_eq!(job.repeat(delivery), Reply::Redriven(0));
    job.run("shards job/q#1 acknowledge 2");
    job.visit("job/q#2", 2, "memory:t");

    job.run("rounds job/q refresh\nshards job/q#1 configure");
    job.visit("job/q#1", 3, "memory:no-redirect");
    std::assert_matches!(
        job.run("shards job/q#2 deliver 1").1,
        Reply::Refused(_),
        "it is still in the last round"
    );
    job.run(&format!("shards job/q#2 configure\n{FORWARD}"));
    assert!(job.visit("job/q#2", 4, "last:1"));
    assert_eq!(job.info("job/q#2").counters.accepted, 0);
}

#[test]
fn a_shard_revisits_only_in_a_round_that_its_head_has_started() {
    let mut job = Job::new();
    job.run("rounds job/q every=100..100\nshards job/q#1 configure\nput job/q#1 ONE/x#1");
    job.visit("job/q#1", 1, "of:1,memory:m");
    job.run("at 500\nattach 2");
    assert!(!job.visit("job/q#1", 2, "memory:m"));
    job.run("shards job/q record\nshards job/q#1 configure");
    assert!(job.visit("job/q#1", 2, "memory:m"));
}

#[test]
fn late_settings_change_nothing_and_a_later_job_replaces_the_shard() {
    let mut job = Job::new();
    let (paused, _) = job.run("state job/q paused\nshards job/q#1 configure");
    job.run("state job/q running\nshards job/q#1 configure\nput job/q#1 ONE/x#1");
    job.repeat(paused.clone());
    assert_eq!(job.info("job/q#1").state, QueueState::Running);
    job.run("drop job/q\nshards job/q create\nshards job/q#1 configure");
    std::assert_matches!(job.repeat(paused), Reply::Refused(_));
    assert_eq!(job.info("job/q#1").counters.accepted, 0);
}

#[test]
fn an_outbox_survives_a_restore_and_refuses_nothing_afterwards() {
    let mut job = Job::new();
    job.run(&format!("put job/q#1 TWO/x#1\nshards job/q#1 restored\nput job/q#1 TWO/y#2\n{FORWARD}"));
    assert_eq!(job.info("job/q#2").counters.accepted, 2);
    assert_eq!(job.run("shards job/q#1 end").1, Reply::Done);
}
