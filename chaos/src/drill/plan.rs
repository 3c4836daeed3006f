//! Drills as they are written down: a YAML file that says step by step what is done to a cluster. The drills that come with this
//! program are such files, too, in `chaos/plans`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use dolomedes::cli::time::time;
use serde::Deserialize;

use super::elsewhere::{Elsewhere, Hook};

/// Largest plan that is read, in bytes.
const MAX_FILE: u64 = 1 << 20;
/// Rounds, and repetitions in a round, at most.
const MOST: u32 = 10_000;
/// Pages of a host at most: a crawl of half an hour.
const MOST_PAGES: usize = 10_000;
/// Messages of a storm, at most: what is seen of each is kept.
const MOST_MESSAGES: u32 = 1_000_000;
/// Pages of a broad crawl at most: every request and record is kept in memory.
const MAX_BROAD_PAGES: usize = 1_000_000;
/// The lowest limit on open files that a plan may set.
const MIN_OPEN_FILES: u32 = 256;
/// Words that stand for nodes, beside the names that a plan gives and `n1`, `n2` … for the order of joining.
const WORDS: [&str; 7] = ["leader", "queue-leader", "follower", "any", "others", "everybody", "it"];
/// Whoever is no node. Only ways can be cut from and to them.
pub(super) const CLIENTS: &str = "clients";

macro_rules! plans {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../../plans/", $name, ".yaml")))),*] };
}

/// The drills that come with this program, the most telling first.
const OWN: &[(&str, &str)] = plans![
    "leader-kill",
    "follower-kill",
    "outage",
    "crash-loop",
    "random-kills",
    "leader-freeze",
    "starvation",
    "rolling-restart",
    "rolling-upgrade",
    "long-absence",
    "wrong-clocks",
    "node-lost",
    "migration",
    "removed-node-returns",
    "old-disk",
    "damaged-log",
    "damaged-files",
    "leader-cut-off",
    "clients-cut-off",
    "one-way",
    "bridge",
    "flapping",
    "bad-links",
    "two-incidents",
    "no-descriptors",
    "broad-crawl",
    "no-memory",
    "late-consumers",
    "due-at-once",
    "redriven",
    "abandoned",
    "power-cut",
    "dead-disk",
    "failing-syncs",
    "read-only-disk",
    "full-disk",
    "hung-disk",
];

/// See the module.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Plan {
    /// What it is called: the name of its file.
    #[serde(skip)]
    pub name: String,
    /// As it is written.
    #[serde(skip)]
    pub text: String,
    /// What is done, in a line.
    pub about: String,
    /// The scenarios of the project's list that it stands for.
    #[serde(default)]
    pub scenarios: Vec<String>,
    /// How many nodes are started.
    #[serde(default = "three")]
    pub(super) nodes: usize,
    /// Pages on each of eight hosts, five in a second, of each crawl: one follows the other until the drill is over.
    #[serde(default = "fifty")]
    pub(super) pages: usize,
    /// The soft and hard limit on open files of each node.
    #[serde(default)]
    pub(super) open_files: Option<u32>,
    /// The binary that nodes run until they are upgraded.
    #[serde(skip)]
    pub(super) old_binary: Option<PathBuf>,
    /// How often the steps are gone through, unless told otherwise.
    #[serde(default = "once")]
    pub rounds: u32,
    /// The cluster that is broken, in place of one that is started for it.
    #[serde(default)]
    pub on: Option<Elsewhere>,
    pub(super) steps: Vec<Step>,
}

fn three() -> usize {
    3
}

fn fifty() -> usize {
    50
}

fn once() -> u32 {
    1
}

/// What is done, or waited for.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Step {
    /// Gives nodes a name for the steps behind it.
    Call(BTreeMap<String, Who>),
    /// Lets time pass.
    Wait(Time),
    /// Goes through some steps several times.
    Repeat(Repeat),
    /// Puts so many megabytes of messages, as far as the cluster takes them, and takes them away again.
    Flood(u64),
    /// Puts many messages of one kind, lets all of them come up at once, and waits until they are worked off.
    Storm(Storm),
    /// Runs a job over many hosts to its end.
    BroadCrawl(BroadCrawl),
    /// Lets consumers take longer than their leases last, for so long.
    LateConsumers(Time),
    /// Waits until it is so, a minute at most.
    Expect(Expected),
    /// Waits until nodes have ended by themselves, with exit code 1.
    Ended(Who),
    /// Starts nodes that have to refuse.
    Refused(Refused),

    /// Kills processes with SIGKILL.
    Kill(Who),
    /// Stops processes in good order, with SIGTERM.
    Stop(Who),
    /// Starts nodes again that are down, on disks that are well.
    Start(Who),
    /// Restarts nodes with the current binary. In a plan with this step, nodes start on the old binary.
    Upgrade(Who),
    /// Lets processes stand still: they do not know that time passes.
    Freeze(Who),
    /// Lets them go on.
    Thaw(Who),
    /// Leaves nodes a twentieth of a processor.
    Starve(Who),
    /// Gives them all of it again.
    Feed(Who),
    /// Lets processes open no file and take no connection any more, until they are started again.
    NoDescriptors(Who),
    /// Gives processes no more memory than they have, until they are started again.
    NoMemory(Who),
    /// Lets the clocks of nodes be wrong, from their next start on.
    SetClock(SetClock),

    /// Lets nothing pass between the two.
    Cut([Who; 2]),
    /// Lets nothing pass from the first to the second.
    CutWay([Who; 2]),
    /// Lets each piece that is sent take so long.
    SlowLinks(Time),
    /// Breaks all connections off.
    ResetLinks(()),
    /// Changes a byte in each of the next so many pieces that are sent.
    FlipBytes(u64),
    /// Makes all of that good.
    Heal(()),

    /// Cuts the power of machines: what was not synced is gone.
    CutPower(Who),
    /// Lets each access to their disks fail.
    BreakDisk(Who),
    /// Lets each sync of their data fail, and nothing else.
    FailSyncs(Who),
    /// Lets the kernel take nothing for their disks any more but reads.
    ReadOnlyDisk(Who),
    /// Leaves no room on their disks.
    FillDisk(Who),
    /// Lets writes to their disks wait.
    HangDisk(Who),
    /// Makes disks well again, with what is on them.
    MendDisk(Who),
    /// Deletes what nodes that are down have stored.
    LoseDisk(Who),
    /// Keeps a copy of it.
    CopyDisk(Who),
    /// Puts that copy in its place.
    PutBackDisk(Who),
    /// Damages a file of nodes that are down.
    Damage(Damage),

    /// Has so many new nodes join.
    Join(usize),
    /// Removes nodes.
    Remove(Who),
    /// Puts a new node in the place of each.
    Replace(Who),
}

/// One or several words for nodes.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Who {
    One(String),
    Several(Vec<String>),
}

impl Who {
    pub(super) fn words(&self) -> &[String] {
        match self {
            Self::One(word) => std::slice::from_ref(word),
            Self::Several(words) => words,
        }
    }
}

/// A time as in `3s` or `150ms`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Time(pub(super) Duration);

impl TryFrom<String> for Time {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        time(&text).map(|ms| Self(Duration::from_millis(ms)))
    }
}

/// See [`Step::SetClock`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct SetClock {
    pub(super) node: Who,
    pub(super) off_by: Shift,
}

/// How far a clock is ahead (`2h`) or behind (`-2h`), in seconds.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String")]
pub(super) struct Shift(pub(super) i64);

impl TryFrom<String> for Shift {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (behind, shift) = text.strip_prefix('-').map_or((1, &text[..]), |shift| (-1, shift));
        let seconds = i64::try_from(time(shift)? / 1_000).unwrap_or(i64::MAX);
        if seconds == 0 {
            Err(format!("`{text}`: expected a second at least"))
        } else {
            Ok(Self(behind * seconds))
        }
    }
}

/// See [`Step::Repeat`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Repeat {
    pub(super) times: u32,
    pub(super) steps: Vec<Step>,
}

/// See [`Step::BroadCrawl`].
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BroadCrawl {
    pub(super) hosts: usize,
    /// Pages per host.
    pub(super) pages: usize,
}

/// See [`Step::Storm`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Storm {
    pub(super) of: Much,
    pub(super) messages: u32,
    /// What is done while they are worked off.
    #[serde(default)]
    pub(super) meanwhile: Vec<Step>,
}

/// What there is much of.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Much {
    /// Messages that become due in one moment.
    DueAtOnce,
    /// Dead letters that are made ready again, one after the other.
    DeadLetters,
    /// Messages that somebody leases and forgets: their leases end in one moment.
    Abandoned,
}

/// See [`Step::Expect`].
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Expected {
    /// Messages and keys are written that were not before.
    Writes,
    /// The same, and somebody leads whom the last fault did not hit.
    AnotherLeader,
    /// Every group has its voters, all close behind its leader, and writes.
    Whole,
    /// The nodes that the last step spoke of have gone on behind a snapshot since they were started.
    Snapshot,
    /// The cluster version is the newest that every node supports.
    Upgraded,
    /// The old binary's command line works against the cluster.
    OldClient,
}

/// See [`Step::Refused`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Refused {
    pub(super) node: Who,
    /// A word that has to stand in the message.
    #[serde(default)]
    pub(super) saying: String,
}

/// See [`Step::Damage`].
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Damage {
    pub(super) node: Who,
    /// Under the data directory; `*` stands for anything in a name, and the last by name is taken.
    pub(super) file: String,
    pub(super) how: How,
}

/// What is done to a file.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum How {
    /// A bit in its middle is another.
    Flip,
    /// Its second half is missing.
    Cut,
    /// It is gone.
    Delete,
}

/// The drills that come with this program.
///
/// # Errors
/// What is wrong with one of them.
pub fn plans() -> Result<Vec<Plan>, String> {
    let parsed =
        |(name, text): &(&str, &str)| parse(name, text).map_err(|wrong| format!("drill `{name}`: {wrong}"));
    OWN.iter().map(parsed).collect()
}

/// Reads a plan from a file.
///
/// # Errors
/// What is wrong with it, and where.
pub fn read(path: &Path) -> Result<Plan, String> {
    let text = read_text(path)?;
    let name = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    parse(&name, &text).map_err(|wrong| format!("`{}`: {wrong}", path.display()))
}

/// A file of settings as a text.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    let cannot = |error: std::io::Error| format!("cannot read `{}`: {error}", path.display());
    let size = std::fs::metadata(path).map_err(cannot)?.len();
    if size > MAX_FILE {
        return Err(format!("`{}` has {size} bytes; at most {MAX_FILE} are read", path.display()));
    }
    std::fs::read_to_string(path).map_err(cannot)
}

fn parse(name: &str, text: &str) -> Result<Plan, String> {
    let mut plan: Plan = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
    name.clone_into(&mut plan.name);
    text.clone_into(&mut plan.text);
    if plan.steps.is_empty() {
        return Err("`steps: []`: there is nothing to do".to_owned());
    }
    if !(1..=9).contains(&plan.nodes) {
        return Err(format!("`nodes: {}`: expected 1 to 9", plan.nodes));
    }
    if !(1..=MOST_PAGES).contains(&plan.pages) {
        return Err(format!("`pages: {}`: expected 1 to {MOST_PAGES}", plan.pages));
    }
    if !(1..=MOST).contains(&plan.rounds) {
        return Err(format!("`rounds: {}`: expected 1 to {MOST}", plan.rounds));
    }
    if let Some(limit) = plan.open_files.filter(|limit| *limit < MIN_OPEN_FILES) {
        return Err(format!("`open-files: {limit}`: expected at least {MIN_OPEN_FILES}"));
    }
    let mut names: BTreeSet<String> = WORDS.iter().map(|word| (*word).to_owned()).collect();
    names.extend((1..=plan.nodes).map(|number| format!("n{number}")));
    check(&plan.steps, &mut names)?;
    Ok(plan)
}

/// Whether all nodes are known that steps speak of.
fn check(steps: &[Step], names: &mut BTreeSet<String>) -> Result<(), String> {
    for step in steps {
        let clients = matches!(step, Step::Cut(_) | Step::CutWay(_)).then_some(CLIENTS);
        let is_known = |word: &String| names.contains(word) || clients == Some(word.as_str());
        if let Some(word) = step.who().into_iter().flat_map(Who::words).find(|word| !is_known(word)) {
            let known: Vec<&str> = names.iter().map(String::as_str).collect();
            return Err(format!("`{word}` is no node; there are {}", known.join(", ")));
        }
        match step {
            Step::Call(new) => {
                if let Some(taken) = new.keys().find(|name| means_something(name)) {
                    return Err(format!("`call: {{{taken}: …}}`: `{taken}` means something already"));
                }
                names.extend(new.keys().cloned());
            }
            Step::Repeat(repeat) if !(1..=MOST).contains(&repeat.times) => {
                return Err(format!("`times: {}`: expected 1 to {MOST}", repeat.times));
            }
            Step::Storm(storm) if !(1..=MOST_MESSAGES).contains(&storm.messages) => {
                return Err(format!("`messages: {}`: expected 1 to {MOST_MESSAGES}", storm.messages));
            }
            Step::BroadCrawl(BroadCrawl { hosts, pages })
                if !(1..=MAX_BROAD_PAGES).contains(&hosts.saturating_mul(*pages)) =>
            {
                return Err(format!(
                    "`hosts: {hosts}, pages: {pages}`: expected 1 to {MAX_BROAD_PAGES} pages in all"
                ));
            }
            Step::Repeat(_) | Step::Storm(_) => check(step.inner(), names)?,
            _ => {}
        }
    }
    Ok(())
}

/// Whether a word stands for nodes in every plan, or for clients.
fn means_something(word: &str) -> bool {
    let is_number = |rest: &str| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit());
    WORDS.contains(&word) || word == CLIENTS || word.strip_prefix('n').is_some_and(is_number)
}

impl Plan {
    /// Whether the plan needs the binary of an older release.
    pub fn needs_old_binary(&self) -> bool {
        any(&self.steps, &|step| matches!(step, Step::Upgrade(_) | Step::Expect(Expected::OldClient)))
    }

    /// Sets that binary, by its absolute path. Plans that need none ignore it.
    pub fn set_old_binary(&mut self, binary: &Path) {
        self.old_binary = self.needs_old_binary().then(|| binary.to_owned());
    }

    /// What has to be possible to do this to a cluster that is there; `None` if it is not possible at all.
    pub(super) fn hooks(&self) -> Option<BTreeSet<Hook>> {
        hooks(&self.steps).filter(|_| self.open_files.is_none())
    }

    /// Whether nodes need disks of their own.
    pub(super) fn breaks_disks(&self) -> bool {
        any(&self.steps, &|step| {
            use Step::{BreakDisk, CutPower, FillDisk, HangDisk, ReadOnlyDisk};
            matches!(step, CutPower(_) | BreakDisk(_) | ReadOnlyDisk(_) | FillDisk(_) | HangDisk(_))
        })
    }

    /// Whether nodes need clocks of their own.
    pub(super) fn moves_clocks(&self) -> bool {
        any(&self.steps, &|step| matches!(step, Step::SetClock(_)))
    }

    /// Whether what passes between nodes has to pass by us.
    pub(super) fn breaks_links(&self) -> bool {
        any(&self.steps, &|step| {
            use Step::{Cut, CutWay, FlipBytes, ResetLinks, SlowLinks};
            matches!(step, Cut(_) | CutWay(_) | SlowLinks(_) | ResetLinks(()) | FlipBytes(_))
        })
    }
}

fn hooks(steps: &[Step]) -> Option<BTreeSet<Hook>> {
    use Step::{
        Call, Cut, CutWay, Expect, Flood, Freeze, Heal, Kill, LateConsumers, Repeat, Start, Stop, Storm,
        Thaw, Wait,
    };
    let mut needed = BTreeSet::new();
    for step in steps {
        needed.extend(hooks(step.inner())?);
        let hooks: &[Hook] = match step {
            Expect(Expected::Snapshot | Expected::OldClient) => return None,
            Call(_) | Wait(_) | Expect(_) | Repeat(_) | Flood(_) | Storm(_) | LateConsumers(_) | Heal(()) => {
                &[]
            }
            Kill(_) => &[Hook::Kill, Hook::Start],
            Stop(_) => &[Hook::Stop, Hook::Start],
            Start(_) => &[Hook::Start],
            Freeze(_) => &[Hook::Freeze, Hook::Thaw],
            Thaw(_) => &[Hook::Thaw],
            Cut(ends) | CutWay(ends) if ends.iter().flat_map(Who::words).all(|word| word != CLIENTS) => {
                &[Hook::Cut, Hook::Heal]
            }
            _ => return None,
        };
        needed.extend(hooks);
    }
    Some(needed)
}

fn any(steps: &[Step], is: &impl Fn(&Step) -> bool) -> bool {
    steps.iter().any(|step| is(step) || any(step.inner(), is))
}

impl Step {
    /// Steps that are part of it.
    fn inner(&self) -> &[Self] {
        match self {
            Self::Repeat(repeat) => &repeat.steps,
            Self::Storm(storm) => &storm.meanwhile,
            _ => &[],
        }
    }

    /// The nodes that it speaks of.
    fn who(&self) -> Vec<&Who> {
        match self {
            Self::Call(names) => names.values().collect(),
            Self::Cut(two) | Self::CutWay(two) => two.iter().collect(),
            Self::Refused(refused) => vec![&refused.node],
            Self::SetClock(clock) => vec![&clock.node],
            Self::Damage(damage) => vec![&damage.node],
            Self::Wait(_) | Self::Flood(_) | Self::Repeat(_) | Self::Expect(_) => Vec::new(),
            Self::BroadCrawl(_) | Self::SlowLinks(_) | Self::Storm(_) | Self::LateConsumers(_) => Vec::new(),
            Self::ResetLinks(()) | Self::FlipBytes(_) | Self::Heal(()) | Self::Join(_) => Vec::new(),
            Self::Ended(who) | Self::Kill(who) | Self::Stop(who) | Self::Start(who) | Self::Freeze(who) => {
                vec![who]
            }
            Self::Thaw(who) | Self::Starve(who) | Self::Feed(who) => vec![who],
            Self::NoDescriptors(who) | Self::NoMemory(who) | Self::FailSyncs(who) => vec![who],
            Self::CutPower(who) | Self::BreakDisk(who) | Self::FillDisk(who) | Self::HangDisk(who) => {
                vec![who]
            }
            Self::ReadOnlyDisk(who) => vec![who],
            Self::MendDisk(who) | Self::LoseDisk(who) | Self::CopyDisk(who) | Self::PutBackDisk(who) => {
                vec![who]
            }
            Self::Upgrade(who) | Self::Remove(who) | Self::Replace(who) => vec![who],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_plans_can_be_read() {
        let plans = plans().unwrap();
        assert!(plans.iter().all(|plan| !plan.scenarios.is_empty() && plan.on.is_none()));
    }

    #[test]
    fn what_a_plan_needs_of_somebodys_own_cluster_is_known_before_it_begins() {
        for (steps, needed) in [
            ("[{kill: leader}, {expect: writes}]", Some(vec!["kill", "start"])),
            ("[{repeat: {times: 2, steps: [{freeze: n1}, {wait: 1s}]}}]", Some(vec!["freeze", "thaw"])),
            ("[{cut: [n1, others]}, {heal: }]", Some(vec!["cut", "heal"])),
            ("[{cut: [n1, clients]}]", None),
            ("[{set-clock: {node: n1, off-by: -2h}}]", None),
            ("[{storm: {of: dead-letters, messages: 9, meanwhile: [{lose-disk: n1}]}}]", None),
        ] {
            let plan = parse("x", &format!("about: x\nsteps: {steps}")).unwrap();
            let found = plan.hooks().map(|hooks| hooks.into_iter().map(Hook::name).collect::<Vec<_>>());
            assert_eq!(found, needed, "{steps}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        let with = |steps: &str| format!("about: x\nsteps:\n{steps}");
        for (text, says) in [
            ("about: x".to_owned(), "steps"),
            ("about: x\nstep: []".to_owned(), "step"),
            (with("- kil: leader"), "kil"),
            (with("- kill: leder"), "`leder` is no node; there are any, everybody, follower, it, leader, n1"),
            (with("- kill: clients"), "`clients` is no node"),
            (with("- call: {leader: n2}"), "`leader` means something already"),
            (with("- call: {n7: leader}"), "`n7` means something already"),
            ("about: x\nsteps: []".to_owned(), "nothing to do"),
            (with("- broad-crawl: {hosts: 9, pages: 0}"), "expected 1 to 1000000 pages"),
            (with("- expect: writes\nopen-files: 9"), "`open-files: 9`: expected at least"),
            (with("- wait: 3"), "`3` is no time"),
            (with("- set-clock: {node: n1, off-by: 3}"), "`3` is no time"),
            (with("- set-clock: {node: n1, off-by: -5ms}"), "expected a second"),
            (with("- repeat: {times: 0, steps: []}"), "`times: 0`: expected 1 to"),
            (format!("{}\nnodes: 0", with("- expect: writes")), "`nodes: 0`: expected 1 to 9"),
        ] {
            let wrong = parse("x", &text).unwrap_err();
            assert!(wrong.contains(says), "{text}\n{wrong}");
        }
    }

    #[test]
    fn names_last_from_where_they_are_given() {
        let steps = "- call: {victim: follower}\n- repeat: {times: 2, steps: [{kill: victim}, {start: it}]}\n- heal:\n";
        let plan = parse("x", &format!("about: x\nsteps:\n{steps}")).unwrap();
        assert!(!plan.breaks_links() && !plan.breaks_disks());
        parse("x", "about: x\nsteps: [{kill: victim}, {call: {victim: leader}}]").unwrap_err();
    }
}
