//! The steps of a plan and their arguments. Variant and field names are the YAML syntax.

use std::{collections::BTreeMap, time::Duration};

use dolomedes::cli::time::time;
use serde::Deserialize;

use crate::drill::sink::SinkCrawl;

/// One action or expectation of a plan.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::drill) enum Step {
    /// Names nodes for later steps.
    Call(BTreeMap<String, Selector>),
    /// Sleeps.
    Wait(Time),
    /// Repeats a list of steps.
    Repeat(Repeat),
    /// Enqueues this many MiB of messages, or until the first error, then drops their queue.
    Flood(u64),
    /// Makes many messages ready at once and waits until they are consumed.
    Storm(Storm),
    /// Runs a job over many hosts to its end.
    BroadCrawl(BroadCrawl),
    /// Runs a job that delivers to ClickHouse, and kills the server and nodes meanwhile.
    SinkCrawl(SinkCrawl),
    /// Makes consumers overrun their leases for this long.
    LateConsumers(Time),
    /// Waits up to a minute for a condition.
    Expect(Expected),
    /// Waits for nodes to exit with code 1.
    Ended(Selector),
    /// Starts nodes and expects startup to fail.
    Refused(Refused),

    /// Kills processes with SIGKILL.
    Kill(Selector),
    /// Stops processes gracefully with SIGTERM.
    Stop(Selector),
    /// Restarts stopped nodes, after repairing their disks.
    Start(Selector),
    /// Restarts nodes with the current binary. In a plan with this step, nodes start on the old binary.
    Upgrade(Selector),
    /// Suspends processes with SIGSTOP.
    Freeze(Selector),
    /// Resumes them with SIGCONT.
    Thaw(Selector),
    /// Throttles nodes to 5% of their CPU time.
    Starve(Selector),
    /// Ends the throttling.
    Feed(Selector),
    /// Runs two busy loops per core for this long, and expects no election meanwhile.
    BusyNeighbour(Time),
    /// Denies processes new file descriptors until they restart.
    NoDescriptors(Selector),
    /// Caps the memory of processes near their current use until they restart.
    NoMemory(Selector),
    /// Skews the clocks of nodes from their next start.
    SetClock(SetClock),

    /// Partitions the network between two sets of nodes.
    Cut([Selector; 2]),
    /// Blocks traffic from the first set to the second only.
    CutWay([Selector; 2]),
    /// Adds this latency to each chunk of traffic.
    SlowLinks(Time),
    /// Gives nodes a slow link of their own. It stays until the plan changes it.
    Uplink(Link),
    /// Expects no election for this long.
    Steady(Time),
    /// Adds a worker that can only dial out, which `it` then refers to.
    JoinBehindNat(()),
    /// Resets all connections.
    ResetLinks(()),
    /// Corrupts one byte in each of the next N chunks of traffic.
    FlipBytes(u64),
    /// Ends all partitions and added latency.
    Heal(()),

    /// Cuts the power, which loses unsynced writes.
    CutPower(Selector),
    /// Fails all disk I/O.
    BreakDisk(Selector),
    /// Fails only fsync and fdatasync.
    FailSyncs(Selector),
    /// Makes disks read-only.
    ReadOnlyDisk(Selector),
    /// Fills disks.
    FillDisk(Selector),
    /// Stalls disk writes.
    HangDisk(Selector),
    /// Repairs disks and keeps their contents.
    MendDisk(Selector),
    /// Deletes the data directories of stopped nodes.
    LoseDisk(Selector),
    /// Saves a copy of the data directories of stopped nodes.
    CopyDisk(Selector),
    /// Rolls the data directories back to that copy.
    PutBackDisk(Selector),
    /// Corrupts a file of stopped nodes.
    Damage(Damage),

    /// Adds this many nodes.
    Join(usize),
    /// Removes nodes.
    Remove(Selector),
    /// Replaces each node with a new one.
    Replace(Selector),
}

/// One or more node selectors, such as `leader` or `[n1, n2]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(in crate::drill) enum Selector {
    One(String),
    Several(Vec<String>),
}

impl Selector {
    pub(in crate::drill) fn words(&self) -> &[String] {
        match self {
            Self::One(word) => std::slice::from_ref(word),
            Self::Several(words) => words,
        }
    }
}

/// A duration such as `3s` or `150ms`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(in crate::drill) struct Time(pub(in crate::drill) Duration);

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        time(&text).map(|ms| Self(Duration::from_millis(ms)))
    }
}

/// See [`Step::Uplink`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::drill) struct Link {
    pub(in crate::drill) node: Selector,
    /// In each direction.
    pub(in crate::drill) delay: Time,
    pub(in crate::drill) jitter: Option<Time>,
    /// Per second, for all connections in one direction together.
    #[serde(default)]
    pub(in crate::drill) kilobits: u32,
}

/// See [`Step::SetClock`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(in crate::drill) struct SetClock {
    pub(in crate::drill) node: Selector,
    pub(in crate::drill) off_by: Shift,
}

/// How far a clock is ahead (`2h`) or behind (`-2h`), in seconds.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String")]
pub(in crate::drill) struct Shift(pub(in crate::drill) i64);

impl TryFrom<String> for Shift {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (behind, shift) = text.strip_prefix('-').map_or((1, &text[..]), |shift| (-1, shift));
        let seconds = i64::try_from(time(shift)? / 1_000).unwrap_or(i64::MAX);
        if seconds == 0 {
            Err(format!("`{text}`: expected a second or more"))
        } else {
            Ok(Self(behind * seconds))
        }
    }
}

/// See [`Step::Repeat`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::drill) struct Repeat {
    pub(in crate::drill) times: u32,
    pub(in crate::drill) steps: Vec<Step>,
}

/// See [`Step::BroadCrawl`].
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::drill) struct BroadCrawl {
    pub(in crate::drill) hosts: usize,
    /// Pages per host.
    pub(in crate::drill) pages: usize,
}

/// See [`Step::Storm`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::drill) struct Storm {
    pub(in crate::drill) of: StormKind,
    pub(in crate::drill) messages: u32,
    /// Steps to run while the messages are consumed.
    #[serde(default)]
    pub(in crate::drill) meanwhile: Vec<Step>,
}

/// How the messages of a storm become ready.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(in crate::drill) enum StormKind {
    /// Their delays all end at once.
    DueAtOnce,
    /// They are dead letters that are redriven in batches.
    DeadLetters,
    /// A consumer abandons them, and their leases all expire at once.
    Abandoned,
}

/// See [`Step::Expect`].
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::drill) enum Expected {
    /// New writes are acknowledged.
    Writes,
    /// New writes are acknowledged, and the leader is not a node that the last step selected.
    AnotherLeader,
    /// Every group has all its voters, they have caught up, and new writes are acknowledged.
    Whole,
    /// The nodes that the last step selected have installed a snapshot since they started.
    Snapshot,
    /// The nodes that the last step selected have fetched pages.
    Pages,
    /// The cluster version is the newest that every node supports.
    Upgraded,
    /// The old binary's command line works against the cluster.
    OldClient,
}

/// See [`Step::Refused`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::drill) struct Refused {
    pub(in crate::drill) node: Selector,
    /// Text that the error message must contain.
    #[serde(default)]
    pub(in crate::drill) saying: String,
}

/// See [`Step::Damage`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::drill) struct Damage {
    pub(in crate::drill) node: Selector,
    /// A path within the data directory. If `*` matches several file names, the last in sort order is used.
    pub(in crate::drill) file: String,
    pub(in crate::drill) how: Corruption,
}

/// How a file is corrupted.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::drill) enum Corruption {
    /// Flip a bit in the middle.
    Flip,
    /// Truncate it to half its size.
    Cut,
    /// Delete it.
    Delete,
}

impl Step {
    /// The nested steps.
    pub(super) fn inner(&self) -> &[Self] {
        match self {
            Self::Repeat(repeat) => &repeat.steps,
            Self::Storm(storm) => &storm.meanwhile,
            _ => &[],
        }
    }

    /// The step's node selectors.
    pub(super) fn selectors(&self) -> Vec<&Selector> {
        match self {
            Self::Call(names) => names.values().collect(),
            Self::Cut(two) | Self::CutWay(two) => two.iter().collect(),
            Self::Refused(refused) => vec![&refused.node],
            Self::Uplink(link) => vec![&link.node],
            Self::Steady(_) | Self::JoinBehindNat(()) => Vec::new(),
            Self::SetClock(clock) => vec![&clock.node],
            Self::Damage(damage) => vec![&damage.node],
            Self::Wait(_) | Self::Flood(_) | Self::Repeat(_) | Self::Expect(_) => Vec::new(),
            Self::SinkCrawl(_)
            | Self::BroadCrawl(_)
            | Self::SlowLinks(_)
            | Self::Storm(_)
            | Self::BusyNeighbour(_)
            | Self::LateConsumers(_) => Vec::new(),
            Self::ResetLinks(()) | Self::FlipBytes(_) | Self::Heal(()) | Self::Join(_) => Vec::new(),
            Self::Ended(target)
            | Self::Kill(target)
            | Self::Stop(target)
            | Self::Start(target)
            | Self::Freeze(target) => {
                vec![target]
            }
            Self::Thaw(target) | Self::Starve(target) | Self::Feed(target) => vec![target],
            Self::NoDescriptors(target) | Self::NoMemory(target) | Self::FailSyncs(target) => vec![target],
            Self::CutPower(target)
            | Self::BreakDisk(target)
            | Self::FillDisk(target)
            | Self::HangDisk(target) => {
                vec![target]
            }
            Self::ReadOnlyDisk(target) => vec![target],
            Self::MendDisk(target)
            | Self::LoseDisk(target)
            | Self::CopyDisk(target)
            | Self::PutBackDisk(target) => {
                vec![target]
            }
            Self::Upgrade(target) | Self::Remove(target) | Self::Replace(target) => vec![target],
        }
    }
}
