//! Does what a plan says, step by step.

use std::sync::atomic::Ordering::Relaxed;

use dolomedes_tests::{cluster::Node, wait::pause};

use super::{
    Stop,
    disk::Disk,
    machines::{Limit, Machines},
    plan::{CLIENTS, Expected, Much, Step, Storm, Who},
    rig::{Rig, What},
};

/// From whom to whom; `None` stands for clients.
type Ways = Vec<(Option<u64>, Option<u64>)>;

impl Rig {
    /// Goes through steps.
    pub(super) fn follow(&mut self, steps: &[Step]) -> Result<(), Stop> {
        steps.iter().try_for_each(|step| self.step(step))
    }

    /// The nodes that these words stand for; from now on, `it` stands for them, too.
    fn who(&mut self, who: &Who) -> Result<Vec<u64>, Stop> {
        let mut found = Vec::new();
        for word in who.words() {
            let nodes = &self.machines.cluster.nodes;
            match word.as_str() {
                "leader" => found.push(nodes[self.leader()].id),
                "queue-leader" => found.push(nodes[self.queue_leader()].id),
                "follower" => {
                    let (leader, voters) = (self.leader(), self.machines.cluster.voters(0));
                    let behind = nodes[leader + 1..].iter().chain(&nodes[..leader]);
                    let free =
                        |node: &&Node| node.runs() && voters.contains(&node.id) && !found.contains(&node.id);
                    let follower = behind.into_iter().find(free);
                    found.push(follower.ok_or_else(|| Stop::NotHere("no follower runs".to_owned()))?.id);
                }
                "any" => {
                    let up: Vec<u64> = nodes.iter().filter(|node| node.runs()).map(|node| node.id).collect();
                    found.extend(fastrand::choice(up));
                }
                "others" => {
                    let but = if found.is_empty() { self.it.clone() } else { found.clone() };
                    found.extend(nodes.iter().map(|node| node.id).filter(|id| !but.contains(id)));
                }
                "everybody" => found.extend(nodes.iter().map(|node| node.id)),
                "it" => found.extend(&self.it),
                name => found.extend(self.names.get(name).into_iter().flatten()),
            }
        }
        if found.is_empty() {
            return Err(Stop::NotHere(format!("`{}` is nobody here", who.words().join(", "))));
        }
        self.it.clone_from(&found);
        Ok(found)
    }

    /// Does something to nodes, and notes it: a fault before it is done, all else behind.
    fn each(
        &mut self,
        who: &Who,
        what: What,
        text: &str,
        act: fn(&mut Machines, u64) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let nodes = self.who(who)?;
        let names: Vec<String> = nodes.iter().map(u64::to_string).collect();
        let text = format!("node {} {text}", names.join(", "));
        if what == What::Fault {
            self.note(what, &text);
        }
        nodes.into_iter().try_for_each(|node| act(&mut self.machines, node))?;
        if what != What::Fault {
            self.note(what, &text);
        }
        Ok(())
    }

    /// All ways from the first to the second.
    fn ways(&mut self, [from, to]: &[Who; 2]) -> Result<Ways, Stop> {
        let is_rest = |who: &Who| who.words().iter().any(|word| word == "others");
        let mut end = |who: &Who| match who.words() {
            [word] if word == CLIENTS => Ok(vec![None]),
            _ => self.who(who).map(|nodes| nodes.into_iter().map(Some).collect()),
        };
        // Who the others are depends on who was named.
        let (from, to): (Vec<_>, Vec<_>) = match is_rest(from) {
            true => {
                let to = end(to)?;
                (end(from)?, to)
            }
            false => (end(from)?, end(to)?),
        };
        Ok(from
            .iter()
            .flat_map(|from| to.iter().map(|to| (*from, *to)))
            .filter(|(from, to)| from != to)
            .collect())
    }

    fn cut(&mut self, ways: &Ways, back: bool) -> Result<(), Stop> {
        let name = |end: Option<u64>| end.map_or_else(|| CLIENTS.to_owned(), |node| node.to_string());
        let arrow = if back { "and" } else { "to" };
        let told: Vec<String> =
            ways.iter().map(|(from, to)| format!("{} {arrow} {}", name(*from), name(*to))).collect();
        let between = if back { "between" } else { "from" };
        self.note(What::Fault, format!("nothing passes {between} {}", told.join(", ")));
        let contrary = ways.iter().filter(|_| back).map(|(from, to)| (*to, *from));
        let all: Ways = ways.iter().copied().chain(contrary).collect();
        self.machines.cut(&all)
    }

    fn storm(&mut self, storm: &Storm) -> Result<(), Stop> {
        let gathered = self.gather(storm.of, storm.messages)?;
        let text = match storm.of {
            Much::DueAtOnce => "messages become due in one moment",
            Much::DeadLetters => "dead letters are made ready again",
            Much::Abandoned => "messages are in the hands of somebody who has forgotten them",
        };
        self.note(What::Fault, format!("{} {text}", storm.messages));
        let hurries = gathered.hurries.clone();
        let passing = self.runtime.spawn(gathered.pass());
        self.follow(&storm.meanwhile)?;
        hurries.store(true, Relaxed);
        let passed = self.wait_for(passing).map_err(|error| error.to_string());
        let (found, over) = passed.flatten().map_err(Stop::Broken)?;
        // What happens behind it does not happen to it.
        if found.is_empty() && self.last_fault() > over {
            let too_few = format!(
                "{} messages are too few here: they were worked off before the last fault",
                storm.messages
            );
            return Err(Stop::NotHere(too_few));
        }
        self.found.extend(found);
        self.note(What::Mended, "they are worked off");
        Ok(())
    }

    fn step(&mut self, step: &Step) -> Result<(), Stop> {
        use What::{Fault, Mended};
        match step {
            Step::Call(names) => {
                for (name, who) in names {
                    let nodes = self.who(who)?;
                    self.names.insert(name.clone(), nodes);
                }
            }
            Step::Wait(time) => pause(time.0),
            Step::Storm(storm) => self.storm(storm)?,
            Step::LateConsumers(time) => {
                self.note(Fault, "consumers take longer than their leases last");
                self.late(time.0);
                self.note(Mended, "consumers are in time again");
            }
            Step::Flood(megabytes) => self.flood(*megabytes)?,
            Step::Repeat(repeat) => (0..repeat.times).try_for_each(|_| self.follow(&repeat.steps))?,
            Step::BroadCrawl(shape) => self.broad_crawl(*shape)?,
            Step::Expect(Expected::Upgraded) => self.upgraded(),
            Step::Expect(Expected::OldClient) => self.old_client()?,
            Step::Expect(Expected::Writes) => self.serves(),
            Step::Expect(Expected::Whole) => self.whole(),
            Step::Expect(Expected::Snapshot) => {
                for node in self.it.clone() {
                    self.machines.goes_on_behind_snapshot(node)?;
                    self.note(What::Seen, format!("node {node} has been sent a snapshot"));
                }
            }
            Step::Expect(Expected::AnotherLeader) => {
                self.serves();
                let leader = self.machines.cluster.nodes[self.leader()].id;
                if self.it.contains(&leader) {
                    return Err(Stop::Broken(format!("node {leader} still leads")));
                }
            }
            Step::Ended(who) => self.each(who, What::Seen, "has ended by itself", Machines::ended)?,
            Step::Refused(refused) => {
                for node in self.who(&refused.node)? {
                    let finished = self.machines.refused(node)?;
                    self.note(What::Seen, format!("node {node} is started, and refuses"));
                    if !finished.stderr.contains(&refused.saying) {
                        let text = format!("it does not say `{}`: {}", refused.saying, finished.story());
                        return Err(Stop::Broken(text));
                    }
                }
            }

            Step::Kill(who) => self.each(who, Fault, "is killed", Machines::kill)?,
            Step::Stop(who) => self.each(who, Fault, "is stopped with SIGTERM", Machines::stop)?,
            Step::Start(who) => self.each(who, Mended, "is up again", Machines::start)?,
            Step::Upgrade(who) => self.each(who, Fault, "restarts with the new binary", Machines::upgrade)?,
            Step::Freeze(who) => self.each(who, Fault, "stands still", Machines::freeze)?,
            Step::Thaw(who) => self.each(who, Mended, "goes on", Machines::thaw)?,
            Step::Starve(who) => {
                self.each(who, Fault, "gets a twentieth of a processor", Machines::starve)?
            }
            Step::Feed(who) => self.each(who, Mended, "gets all it wants", Machines::feed)?,
            Step::NoDescriptors(who) => {
                let act = |machines: &mut Machines, node| machines.limit(node, Limit::Descriptors);
                self.each(who, Fault, "can open no file and no connection", act)?;
            }
            Step::NoMemory(who) => {
                let act = |machines: &mut Machines, node| machines.limit(node, Limit::Memory);
                self.each(who, Fault, "gets no more memory", act)?;
            }
            Step::SetClock(clock) => {
                for node in self.who(&clock.node)? {
                    self.machines.set_clock(node, clock.off_by.0)?;
                    let text = format!(
                        "the clock of node {node} will be {} s off from its next start on",
                        clock.off_by.0
                    );
                    self.note(What::Seen, text);
                }
            }

            Step::Cut(two) => {
                let ways = self.ways(two)?;
                self.cut(&ways, true)?;
            }
            Step::CutWay(two) => {
                let ways = self.ways(two)?;
                self.cut(&ways, false)?;
            }
            Step::SlowLinks(time) => {
                self.note(Fault, format!("each piece that is sent takes {} ms", time.0.as_millis()));
                self.machines.trouble(|trouble| trouble.delay = time.0)?;
            }
            Step::ResetLinks(()) => {
                self.note(Fault, "all connections are broken off");
                self.machines.trouble(|trouble| trouble.resets += 1)?;
            }
            Step::FlipBytes(pieces) => {
                self.note(Fault, format!("a byte is changed in each of {pieces} pieces that are sent"));
                self.machines.flip(*pieces)?;
            }
            Step::Heal(()) => {
                self.machines.heal()?;
                self.note(Mended, "all reach each other again");
            }

            Step::CutPower(who) => {
                self.each(who, Fault, "loses its power", Machines::halt)?;
                // All at once: only then do the disks go, and then the processes.
                let nodes = self.it.clone();
                nodes.iter().try_for_each(|node| self.machines.injure(*node, Disk::shut_down))?;
                nodes.into_iter().try_for_each(|node| self.machines.kill(node))?;
            }
            Step::BreakDisk(who) => {
                let act = |machines: &mut Machines, node| {
                    machines.halt(node)?;
                    machines.injure(node, Disk::shut_down)?;
                    machines.thaw(node)
                };
                self.each(who, Fault, "has a disk that fails", act)?;
            }
            Step::FailSyncs(who) => self.each(who, Fault, "can sync nothing", Machines::fail_syncs)?,
            Step::ReadOnlyDisk(who) => {
                let act = |machines: &mut Machines, node| {
                    machines.halt(node)?;
                    machines.injure(node, Disk::refuse_writes)?;
                    machines.thaw(node)
                };
                self.each(who, Fault, "has a disk that can only be read", act)?;
            }
            Step::FillDisk(who) => {
                let act = |machines: &mut Machines, node| machines.injure(node, Disk::fill);
                self.each(who, Fault, "has a disk without room", act)?;
            }
            Step::HangDisk(who) => {
                let act = |machines: &mut Machines, node| machines.injure(node, Disk::hang);
                self.each(who, Fault, "has a disk that hangs", act)?;
            }
            Step::MendDisk(who) => self.each(who, Mended, "has a disk that is well", Machines::mend_disk)?,
            Step::LoseDisk(who) => {
                self.each(who, Fault, "has lost its disk", |machines, node| machines.lose_data(node))?;
            }
            Step::CopyDisk(who) => {
                self.who(who)?.into_iter().try_for_each(|node| self.machines.keep_data(node))?;
            }
            Step::PutBackDisk(who) => {
                let act = |machines: &mut Machines, node| machines.put_back_data(node);
                self.each(who, Fault, "has the disk that it had a while ago", act)?;
            }
            Step::Damage(damage) => {
                for node in self.who(&damage.node)? {
                    let done = self.machines.damage(node, &damage.file, damage.how)?;
                    self.note(Fault, format!("node {node} is damaged: {done}"));
                }
            }

            Step::Join(count) => {
                for _ in 0..*count {
                    let node = self.machines.join()?;
                    self.note(Mended, format!("node {node} has joined"));
                }
            }
            Step::Remove(who) => self.each(who, Fault, "is removed", Machines::remove)?,
            Step::Replace(who) => {
                for node in self.who(who)? {
                    let new = self.machines.join()?;
                    self.machines.remove(node)?;
                    self.note(Mended, format!("node {node} is replaced by {new}"));
                }
            }
        }
        Ok(())
    }
}
