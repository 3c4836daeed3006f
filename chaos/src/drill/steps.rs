//! Executes the steps of a plan.

use std::sync::atomic::Ordering::Relaxed;

use dolomedes_tests::{cluster::Node, wait::pause};

use super::{
    Stop,
    disk::Disk,
    machines::{Limit, Machines},
    plan::{CLIENTS, Expected, Selector, Step, Storm, StormKind},
    rig::{EventKind, Rig},
};

/// (Source, destination) pairs. `None` stands for clients.
type Pairs = Vec<(Option<u64>, Option<u64>)>;

impl Rig {
    /// Runs steps in order.
    pub(super) fn follow(&mut self, steps: &[Step]) -> Result<(), Stop> {
        steps.iter().try_for_each(|step| self.step(step))
    }

    /// Resolves a selector to nodes, which `it` then refers to.
    fn select(&mut self, target: &Selector) -> Result<Vec<u64>, Stop> {
        let mut found = Vec::new();
        for word in target.words() {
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
                    found.push(
                        follower.ok_or_else(|| Stop::Unavailable("no follower is running".to_owned()))?.id,
                    );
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
            return Err(Stop::Unavailable(format!("`{}` matches no node", target.words().join(", "))));
        }
        self.it.clone_from(&found);
        Ok(found)
    }

    /// Applies `act` to the selected nodes. A fault is recorded before it is applied, any other event afterwards.
    fn each(
        &mut self,
        target: &Selector,
        what: EventKind,
        text: &str,
        act: fn(&mut Machines, u64) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let nodes = self.select(target)?;
        let names: Vec<String> = nodes.iter().map(u64::to_string).collect();
        let text = format!("node {} {text}", names.join(", "));
        if what == EventKind::Fault {
            self.note(what, &text);
        }
        nodes.into_iter().try_for_each(|node| act(&mut self.machines, node))?;
        if what != EventKind::Fault {
            self.note(what, &text);
        }
        Ok(())
    }

    /// All links from the first set to the second.
    fn pairs(&mut self, [from, to]: &[Selector; 2]) -> Result<Pairs, Stop> {
        let is_rest = |target: &Selector| target.words().iter().any(|word| word == "others");
        let mut end = |target: &Selector| match target.words() {
            [word] if word == CLIENTS => Ok(vec![None]),
            _ => self.select(target).map(|nodes| nodes.into_iter().map(Some).collect()),
        };
        // Resolve `others` last, since it depends on the other side.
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

    fn cut(&mut self, pairs: &Pairs, back: bool) -> Result<(), Stop> {
        let name = |end: Option<u64>| end.map_or_else(|| CLIENTS.to_owned(), |node| node.to_string());
        let arrow = if back { "and" } else { "to" };
        let described: Vec<String> =
            pairs.iter().map(|(from, to)| format!("{} {arrow} {}", name(*from), name(*to))).collect();
        let between = if back { "between" } else { "from" };
        self.note(EventKind::Fault, format!("traffic is blocked {between} {}", described.join(", ")));
        let contrary = pairs.iter().filter(|_| back).map(|(from, to)| (*to, *from));
        let all: Pairs = pairs.iter().copied().chain(contrary).collect();
        self.machines.cut(&all)
    }

    fn storm(&mut self, storm: &Storm) -> Result<(), Stop> {
        let prepared = self.prepare_storm(storm.of, storm.messages)?;
        let text = match storm.of {
            StormKind::DueAtOnce => "messages become due at once",
            StormKind::DeadLetters => "dead letters are redriven",
            StormKind::Abandoned => "leased messages are abandoned",
        };
        self.note(EventKind::Fault, format!("{} {text}", storm.messages));
        let unthrottled = prepared.unthrottled.clone();
        let passing = self.runtime.spawn(prepared.pass());
        self.follow(&storm.meanwhile)?;
        unthrottled.store(true, Relaxed);
        let passed = self.wait_for(passing).map_err(|error| error.to_string());
        let (found, over) = passed.flatten().map_err(Stop::Broken)?;
        // A fault that comes after the storm does not test it.
        if found.is_empty() && self.last_fault() > over {
            let too_few = format!(
                "all {} messages were consumed before the last fault; raise `messages`",
                storm.messages
            );
            return Err(Stop::Unavailable(too_few));
        }
        self.found.extend(found);
        self.note(EventKind::Healed, "the storm's queue has drained");
        Ok(())
    }

    fn step(&mut self, step: &Step) -> Result<(), Stop> {
        use EventKind::{Fault, Healed};
        match step {
            Step::Call(names) => {
                for (name, target) in names {
                    let nodes = self.select(target)?;
                    self.names.insert(name.clone(), nodes);
                }
            }
            Step::Wait(time) => pause(time.0),
            Step::Storm(storm) => self.storm(storm)?,
            Step::LateConsumers(time) => {
                self.note(Fault, "consumers overrun their leases");
                self.late(time.0);
                self.note(Healed, "consumers finish within their leases again");
            }
            Step::Flood(megabytes) => self.flood(*megabytes)?,
            Step::Repeat(repeat) => (0..repeat.times).try_for_each(|_| self.follow(&repeat.steps))?,
            Step::SinkCrawl(shape) => self.sink_crawl(*shape)?,
            Step::BroadCrawl(shape) => self.broad_crawl(*shape)?,
            Step::Expect(Expected::Upgraded) => self.upgraded(),
            Step::Expect(Expected::OldClient) => self.old_client()?,
            Step::Expect(Expected::Writes) => self.serves(),
            Step::Expect(Expected::Whole) => self.whole(),
            Step::Expect(Expected::Snapshot) => {
                for node in self.it.clone() {
                    self.machines.wait_for_snapshot(node)?;
                    self.note(EventKind::Seen, format!("node {node} has installed a snapshot"));
                }
            }
            Step::Expect(Expected::AnotherLeader) => {
                self.serves();
                let leader = self.machines.cluster.nodes[self.leader()].id;
                if self.it.contains(&leader) {
                    return Err(Stop::Broken(format!("node {leader} is still the leader")));
                }
            }
            Step::Ended(target) => self.each(target, EventKind::Seen, "has exited", Machines::ended)?,
            Step::Refused(refused) => {
                for node in self.select(&refused.node)? {
                    let finished = self.machines.refused(node)?;
                    self.note(EventKind::Seen, format!("node {node} refuses to start"));
                    if !finished.stderr.contains(&refused.saying) {
                        let text = format!(
                            "the node's error lacks `{}`: {}",
                            refused.saying,
                            finished.diagnostics()
                        );
                        return Err(Stop::Broken(text));
                    }
                }
            }

            Step::Kill(target) => self.each(target, Fault, "is killed", Machines::kill)?,
            Step::Stop(target) => self.each(target, Fault, "is stopped with SIGTERM", Machines::stop)?,
            Step::Start(target) => self.each(target, Healed, "is up again", Machines::start)?,
            Step::Upgrade(target) => {
                self.each(target, Fault, "restarts with the new binary", Machines::upgrade)?
            }
            Step::Freeze(target) => self.each(target, Fault, "is frozen", Machines::freeze)?,
            Step::Thaw(target) => self.each(target, Healed, "resumes", Machines::thaw)?,
            Step::Starve(target) => self.each(target, Fault, "is throttled to 5% CPU", Machines::starve)?,
            Step::Feed(target) => self.each(target, Healed, "is no longer throttled", Machines::feed)?,
            Step::BusyNeighbour(time) => self.busy_neighbour(time.0)?,
            Step::NoDescriptors(target) => {
                let act = |machines: &mut Machines, node| machines.limit(node, Limit::Descriptors);
                self.each(target, Fault, "runs out of file descriptors", act)?;
            }
            Step::NoMemory(target) => {
                let act = |machines: &mut Machines, node| machines.limit(node, Limit::Memory);
                self.each(target, Fault, "has its memory capped", act)?;
            }
            Step::SetClock(clock) => {
                for node in self.select(&clock.node)? {
                    self.machines.set_clock(node, clock.off_by.0)?;
                    let text =
                        format!("node {node} will restart with a clock offset of {} s", clock.off_by.0);
                    self.note(EventKind::Seen, text);
                }
            }

            Step::Cut(two) => {
                let pairs = self.pairs(two)?;
                self.cut(&pairs, true)?;
            }
            Step::CutWay(two) => {
                let pairs = self.pairs(two)?;
                self.cut(&pairs, false)?;
            }
            Step::SlowLinks(time) => {
                self.note(Fault, format!("links have {} ms of added latency", time.0.as_millis()));
                self.machines.link_faults(|link_faults| link_faults.delay = time.0)?;
            }
            Step::Uplink(link) => {
                for node in self.select(&link.node)? {
                    self.set_uplink(node, link)?;
                }
            }
            Step::Steady(time) => {
                let before = self.settled_terms();
                pause(time.0);
                self.expect_terms(&before)?;
                self.note(EventKind::Seen, format!("no election in {} s", time.0.as_secs()));
            }
            Step::JoinBehindNat(()) => {
                let node = self.machines.join_behind_nat()?;
                self.it = vec![node];
                self.note(Healed, format!("worker {node} has joined from behind NAT"));
            }
            Step::Expect(Expected::Pages) => self.it.iter().for_each(|node| self.has_fetched(*node)),
            Step::ResetLinks(()) => {
                self.note(Fault, "all connections are reset");
                self.machines.link_faults(|link_faults| link_faults.resets += 1)?;
            }
            Step::FlipBytes(chunks) => {
                self.note(Fault, format!("{chunks} chunks of traffic are corrupted"));
                self.machines.flip(*chunks)?;
            }
            Step::Heal(()) => {
                self.machines.heal()?;
                self.note(Healed, "the network is healed");
            }

            Step::CutPower(target) => {
                self.each(target, Fault, "loses power", Machines::halt)?;
                // Halt all nodes before any disk fails, so that they lose power together.
                let nodes = self.it.clone();
                nodes.iter().try_for_each(|node| self.machines.inject_disk_fault(*node, Disk::shut_down))?;
                nodes.into_iter().try_for_each(|node| self.machines.kill(node))?;
            }
            Step::BreakDisk(target) => {
                let act = |machines: &mut Machines, node| {
                    machines.halt(node)?;
                    machines.inject_disk_fault(node, Disk::shut_down)?;
                    machines.thaw(node)
                };
                self.each(target, Fault, "has a failed disk", act)?;
            }
            Step::FailSyncs(target) => self.each(target, Fault, "gets fsync errors", Machines::fail_syncs)?,
            Step::ReadOnlyDisk(target) => {
                let act = |machines: &mut Machines, node| {
                    machines.halt(node)?;
                    machines.inject_disk_fault(node, Disk::refuse_writes)?;
                    machines.thaw(node)
                };
                self.each(target, Fault, "has a read-only disk", act)?;
            }
            Step::FillDisk(target) => {
                let act = |machines: &mut Machines, node| machines.inject_disk_fault(node, Disk::fill);
                self.each(target, Fault, "has a full disk", act)?;
            }
            Step::HangDisk(target) => {
                let act = |machines: &mut Machines, node| machines.inject_disk_fault(node, Disk::hang);
                self.each(target, Fault, "has a stalled disk", act)?;
            }
            Step::MendDisk(target) => {
                self.each(target, Healed, "has a healthy disk again", Machines::repair_disk)?
            }
            Step::LoseDisk(target) => {
                self.each(target, Fault, "has lost its disk", |machines, node| machines.lose_data(node))?;
            }
            Step::CopyDisk(target) => {
                self.select(target)?.into_iter().try_for_each(|node| self.machines.keep_data(node))?;
            }
            Step::PutBackDisk(target) => {
                let act = |machines: &mut Machines, node| machines.put_back_data(node);
                self.each(target, Fault, "has its disk rolled back", act)?;
            }
            Step::Damage(damage) => {
                for node in self.select(&damage.node)? {
                    let done = self.machines.damage(node, &damage.file, damage.how)?;
                    self.note(Fault, format!("node {node} is damaged: {done}"));
                }
            }

            Step::Join(count) => {
                for _ in 0..*count {
                    let node = self.machines.join()?;
                    self.note(Healed, format!("node {node} has joined"));
                }
            }
            Step::Remove(target) => self.each(target, Fault, "is removed", Machines::remove)?,
            Step::Replace(target) => {
                for node in self.select(target)? {
                    let new = self.machines.join()?;
                    self.machines.remove(node)?;
                    self.note(Healed, format!("node {node} is replaced by {new}"));
                }
            }
        }
        Ok(())
    }
}
