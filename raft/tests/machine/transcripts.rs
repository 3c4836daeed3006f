//! Text scenarios in `tests/transcripts`, with their full traces. `UPDATE_TRANSCRIPTS=1` rewrites the files; review the diff
//! before committing.
//!
//! An unindented line is a comment or a log entry, with commands separated by `;`. Indented lines are the trace: the
//! replies, then each changed queue, key and dead letter. `tests/transcripts/README.md` describes the syntax.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::PathBuf};

use bytes::Bytes;
use dolomedes_raft::command::{
    Attached, Claimed, Command, Completion, CompletionVerdict, Consumer, Entry, LeaseRef, LeaseRefill,
    MakeStrict, MessageId, MessageResult, NewMessage, Outcome, PolitenessUpdate, QueueConfig, QueueId,
    QueueState, Reply, RequeueFrom, SetAuthority,
    filtered_put::FilteredPut,
    item_keys::{ClaimItems, ClaimKeys, ItemClaim, KeyClaim},
    placement::{RestorePart, SetPlacement},
    reconcile::{PageEdit, PageEdits, Step},
    redrive::RedriveFrom,
    requeue::RequeueTail,
    rounds::{Adopt, Adopted, CompleteVisits, Recurring, Schedule, SetRounds, Visit},
};

use super::{
    harness::{Node, config},
    scenarios,
};

/// The words of one command, taken from the front; options (`name=value`) and flags from anywhere.
pub(super) struct Words<'a> {
    line: &'a str,
    words: Vec<&'a str>,
}

impl<'a> Words<'a> {
    fn new(line: &'a str) -> Self {
        Self { line, words: line.split_whitespace().collect() }
    }

    pub(super) fn next(&mut self) -> &'a str {
        assert!(!self.words.is_empty(), "a word is missing: {}", self.line);
        self.words.remove(0)
    }

    pub(super) fn number<T: std::str::FromStr>(&mut self) -> T {
        number(self.next())
    }

    pub(super) fn option(&mut self, name: &str) -> Option<&'a str> {
        let value = |word: &&'a str| word.strip_prefix(name)?.strip_prefix('=');
        let at = self.words.iter().position(|word| value(word).is_some())?;
        value(&self.words.remove(at))
    }

    pub(super) fn flag(&mut self, name: &str) -> bool {
        let at = self.words.iter().position(|word| *word == name);
        at.map(|at| self.words.remove(at)).is_some()
    }

    pub(super) fn rest(&mut self) -> Vec<&'a str> {
        std::mem::take(&mut self.words)
    }
}

pub(super) fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().ok().unwrap_or_else(|| panic!("not a number: {text}"))
}

/// Cuts `mark` and what follows it off `text`.
pub(super) fn cut<'a>(text: &mut &'a str, mark: char) -> Option<&'a str> {
    let (before, after) = text.rsplit_once(mark)?;
    *text = before;
    Some(after)
}

pub(super) fn owned(text: &str) -> Bytes {
    // `xN` stands for N times x: for values out of bounds.
    match text.split_once('*') {
        Some((what, times)) => Bytes::from(what.repeat(number(times))),
        None => Bytes::copy_from_slice(text.as_bytes()),
    }
}

fn lease(text: &str) -> LeaseRef {
    let (key, fence) = text.split_once('@').unwrap();
    LeaseRef { key: owned(key), fence: number(fence) }
}

pub(super) fn id(text: &str) -> MessageId {
    let (index, ordinal) = text.split_once('.').unwrap();
    MessageId { index: number(index), ordinal: number(ordinal) }
}

/// `key/payload`, then any of `#fingerprint`, `+delay`, `!priority`.
pub(super) fn message(mut text: &str) -> NewMessage {
    if let Some(hints) = cut(&mut text, '?') {
        let plain = message(text);
        return NewMessage { payload: recurring(&plain.payload, hints).to_payload(), ..plain };
    }
    let fingerprint = cut(&mut text, '#').map(number);
    let delay_ms = cut(&mut text, '+').map_or(0, number);
    let priority = cut(&mut text, '!').map_or(5, number);
    let (key, payload) = text.split_once('/').unwrap();
    NewMessage { key: owned(key), priority, delay_ms, fingerprint, payload: owned(payload) }
}

/// The values of `name:value,…`.
fn hint<'a>(hints: &'a str, name: &str) -> Option<&'a str> {
    hints.split(',').find_map(|hint| hint.strip_prefix(name)?.strip_prefix(':'))
}

fn recurring(payload: &Bytes, hints: &str) -> Recurring {
    Recurring {
        dependent: hint(hints, "round").is_some(),
        round: hint(hints, "round").map_or(0, number),
        subject: hint(hints, "subject").map(|it| number::<u128>(it).into()),
        rank: hint(hints, "rank").map_or(0, number),
        modified_ms: hint(hints, "modified").map_or(0, number),
        memory: hint(hints, "memory").map_or_default(owned),
        ..Recurring::wrap(payload)
    }
}

fn visit(sequence: u64, hints: &str) -> Visit {
    Visit {
        sequence,
        fingerprint: hint(hints, "of").map_or(0, number::<u128>).into(),
        memory: hint(hints, "memory").map(owned),
        answered: hint(hints, "memory").is_some(),
        leads_to: hint(hints, "to").map(|it| number::<u128>(it).into()),
        leads_to_slot: hint(hints, "slot").map(number),
        has_content: hint(hints, "to").is_none(),
        interval_ms: hint(hints, "interval").map_or(0, number),
        rank: hint(hints, "rank").map_or(0, number),
        last: hint(hints, "last").is_some(),
        has_links: hint(hints, "links").is_some(),
        unchanged_since: None,
        waits_for_put: hint(hints, "waits").is_some(),
        is_detour: false,
        inventory: None,
        shortfalls: Vec::new(),
    }
}

/// A granted payload, with what a queue with rounds adds to it.
fn tell_payload(payload: &Bytes) -> String {
    let Some(it) = Recurring::of(payload) else { return name(payload) };
    if it.links_only {
        return format!("{} links only", name(&it.payload));
    }
    let memory = if it.memory.is_empty() { String::new() } else { format!(" memory {}", name(&it.memory)) };
    format!(
        "{} round {}{}{memory}",
        name(&it.payload),
        it.round,
        if it.last {
            " last"
        } else if it.scheduled {
            " due"
        } else {
            ""
        }
    )
}

/// `id=outcome`, then any of `^attempt`, `~sequence`.
fn result(mut text: &str) -> MessageResult {
    let sequence = cut(&mut text, '~').map_or(0, number);
    let attempt = cut(&mut text, '^').map_or(0, number);
    let (message, outcome) = text.split_once('=').unwrap();
    let mut parts = outcome.split(':');
    let what = parts.next().unwrap();
    let mut part = || parts.next();
    let outcome = match what {
        "done" => Outcome::Done { units: part().map_or(1, number), bytes: part().map_or(100, number) },
        "retry" => Outcome::Retry {
            after_ms: part().map_or(0, number),
            reason: part().unwrap_or("failed").to_owned(),
            free: false,
        },
        "free" => {
            Outcome::Retry { after_ms: part().map_or(0, number), reason: "given back".to_owned(), free: true }
        }
        "dead" => Outcome::Dead {
            reason: String::from_utf8(owned(part().unwrap_or("refused")).to_vec()).unwrap(),
            units: part().map_or(0, number),
            bytes: part().map_or(0, number),
        },
        other => panic!("unknown outcome {other}"),
    };
    MessageResult { id: id(message), attempt, outcome, sequence }
}

/// A running scenario.
pub(super) struct Scenario {
    pub(super) node: Node,
    now: u64,
    /// Queues by name, also those dropped.
    queues: BTreeMap<String, QueueId>,
    epochs: BTreeMap<u64, u64>,
    /// The last printed state of each queue, key and dead letter.
    told: BTreeMap<String, String>,
}

impl Scenario {
    pub(super) fn new() -> Self {
        Self {
            node: Node::new(),
            now: 0,
            queues: BTreeMap::new(),
            epochs: BTreeMap::new(),
            told: BTreeMap::new(),
        }
    }

    fn queue(&self, name: &str) -> QueueId {
        self.queues.get(name).copied().or(self.node.state().queue_by_name(name).unwrap()).unwrap_or(999)
    }

    /// `w1` is worker 1 as it attached last, `w1.2` its epoch 2.
    fn consumer(&self, text: &str) -> Consumer {
        let (node, epoch) = match text.strip_prefix('w').unwrap().split_once('.') {
            Some((node, epoch)) => (number(node), number(epoch)),
            None => {
                let node = number(&text[1..]);
                (node, self.epochs.get(&node).copied().unwrap_or(0))
            }
        };
        Consumer { node, epoch }
    }

    fn config(&self, base: QueueConfig, words: &mut Words<'_>) -> QueueConfig {
        let mut config = base;
        let budget = |text: &str| (text != "none").then(|| number(text));
        let mut option = |name| words.option(name);
        config.max_attempts = option("max_attempts").map_or(config.max_attempts, number);
        config.max_lost = option("max_lost").map_or(config.max_lost, number);
        config.capacity = option("capacity").map_or(config.capacity, number);
        config.key_delay_ms = option("key_delay").map_or(config.key_delay_ms, number);
        config.key_concurrency = option("key_concurrency").map_or(config.key_concurrency, number);
        config.retention_ms = option("retention").map_or(config.retention_ms, number);
        config.unit_budget = option("units").map_or(config.unit_budget, budget);
        config.byte_budget = option("bytes").map_or(config.byte_budget, budget);
        config.key_unit_budget = option("key_units").map_or(config.key_unit_budget, budget);
        config.key_byte_budget = option("key_bytes").map_or(config.key_byte_budget, budget);
        config.finishes |= words.flag("finishes");
        config
    }

    fn command(&self, line: &str) -> Command {
        let mut words = Words::new(line);
        let words = &mut words;
        let command = match words.next() {
            "create" => Command::CreateQueue {
                name: String::from_utf8(owned(words.next()).to_vec()).unwrap(),
                config: self.config(config(), words),
                spec: words.option("spec").map_or_default(owned),
            },
            "configure" => {
                let queue = self.queue(words.next());
                let before =
                    self.node.state().queue(queue).unwrap().map_or_else(config, |queue| queue.config);
                let spec = words.option("spec").map(owned);
                Command::ConfigureQueue { queue, config: self.config(before, words), spec }
            }
            "state" => Command::SetQueueState {
                queue: self.queue(words.next()),
                state: match words.next() {
                    "running" => QueueState::Running,
                    "paused" => QueueState::Paused,
                    "cancelled" => QueueState::Cancelled,
                    "finished" => QueueState::Finished,
                    other => panic!("unknown state {other}"),
                },
            },
            "strict" => Command::MakeStrict(MakeStrict { queue: self.queue(words.next()) }),
            "drop" => Command::DropQueue { queue: self.queue(words.next()) },
            "forget" => Command::ForgetKeys {
                queue: self.queue(words.next()),
                keys: words.rest().into_iter().map(|key| key.to_owned().into()).collect(),
            },
            "put" => Command::Put {
                queue: self.queue(words.next()),
                messages: words.rest().into_iter().map(message).collect(),
            },
            "filtered" => {
                let queue = self.queue(words.next());
                let messages: Vec<_> = words.rest().into_iter().map(message).collect();
                let duplicates = self.node.duplicates(queue, &messages);
                FilteredPut::command(queue, messages, duplicates)
            }
            "claim" => {
                let (queue, consumer) = (self.queue(words.next()), self.consumer(words.next()));
                let (keys, per_key) = {
                    let (keys, per_key) = words.next().split_once('x').unwrap();
                    (number(keys), number(per_key))
                };
                let ttl_ms = words.option("ttl").map_or(10_000, number);
                if let Some(bytes) = words.option("bytes").map(number) {
                    return Command::ClaimBounded { queue, consumer, keys, per_key, ttl_ms, bytes };
                }
                let more = words.rest().into_iter().map(|word| {
                    let (messages, of) = word.split_once(':').unwrap();
                    LeaseRefill { lease: lease(of), messages: number(messages) }
                });
                Command::Claim { queue, consumer, keys, per_key, more: more.collect(), ttl_ms }
            }
            "renew" => Command::Renew {
                queue: self.queue(words.next()),
                consumer: self.consumer(words.next()),
                ttl_ms: words.option("ttl").map_or(10_000, number),
                leases: words.rest().into_iter().map(lease).collect(),
            },
            "complete" => self.complete(words),
            "attach" => Command::Attach { node: words.number() },
            "redrive" => {
                let (queue, limit) = (self.queue(words.next()), words.number());
                let (key, reason) =
                    (words.option("key").map(owned), words.option("reason").map(str::to_owned));
                RedriveFrom::command(queue, key, reason, limit, words.option("from").map(id))
            }
            "checkpoint" => Command::SetCheckpoint {
                name: String::from_utf8(owned(words.next()).to_vec()).unwrap(),
                expect: words.option("expect").map(number),
                value: words.option("value").map(owned),
                keep: words.option("keep").map_or(1, number),
                guard: words.option("guard").map(scenarios::guard),
            },
            "authority" => {
                let set = SetAuthority { expect: words.number(), value: owned(words.next()) };
                Command::SetAuthority(set)
            }
            "place" => {
                let set = SetPlacement {
                    last_group: words.option("groups").map_or(0, number),
                    founders: words.option("founder").map(number).into_iter().collect(),
                    spread: words.option("spread").map(number),
                    node: words.option("node").map_or(0, number),
                    zone: words.option("zone").map(|zone| String::from_utf8(owned(zone).into()).unwrap()),
                    part: words.option("part").and_then(|part| part.split_once('/')).map(|(part, count)| {
                        RestorePart {
                            source: words.next().to_owned(),
                            number: number(part),
                            count: number(count),
                        }
                    }),
                };
                Command::SetPlacement(set)
            }
            "skip" => {
                let skip = dolomedes_raft::command::skip::SkipNumbers { now_ms: words.number() };
                Command::SkipNumbers(skip)
            }
            "repeat" => {
                let repeat = dolomedes_raft::command::repeat::Repeat {
                    queue: self.queue(words.next()),
                    messages: Vec::from_iter(
                        words.option("message").map(|it| it.parse::<u128>().unwrap().into()),
                    ),
                    links_of_kind: words.option("kind").map(str::to_owned),
                };
                Command::Repeat(repeat)
            }
            "rounds" => {
                let set = SetRounds {
                    queue: self.queue(words.next()),
                    schedule: words
                        .option("every")
                        .and_then(|text| text.split_once(".."))
                        .map(|(min, max)| Schedule { min_ms: number(min), max_ms: number(max) }),
                    refresh: words.flag("refresh"),
                    replace_ended: words.flag("replace"),
                    if_new: words.flag("if_new"),
                };
                Command::SetRounds(set)
            }
            "adopt" => {
                let (queue, last) = (self.queue(words.next()), words.flag("last"));
                let adopted = |it: NewMessage| Adopted {
                    key: it.key,
                    priority: it.priority.into(),
                    message: Recurring {
                        fingerprint: it.fingerprint.map(Into::into),
                        ..Recurring::wrap(&it.payload)
                    },
                };
                let messages = words.rest().into_iter().map(message).map(adopted).collect();
                Command::Adopt(Adopt { queue, messages, last })
            }
            "keys" => {
                let (queue, owner) = (self.queue(words.next()), u128::from(words.number::<u64>()));
                let (round, claim) = (words.number(), |text: &str| {
                    let (key, digest) =
                        text.split_once(':').map_or((text, None), |(key, it)| (key, Some(owned(it))));
                    KeyClaim { key: u128::from(number::<u64>(key)).into(), digest }
                });
                let claims = words.rest().into_iter().map(claim).collect();
                Command::ClaimKeys(ClaimKeys { queue, owner: Some(owner.into()), round, claims })
            }
            "reconcile" => {
                let queue = self.queue(words.next());
                let step = match words.next() {
                    "claim" => {
                        let page = u128::from(words.number::<u64>()).into();
                        let claim = ItemClaim { digest: Some(owned(words.next())), ..ItemClaim::default() };
                        Step::Claim(ClaimItems {
                            page,
                            round: words.number(),
                            claims: vec![claim],
                            ..ClaimItems::default()
                        })
                    }
                    "finish" => Step::Finish(words.number()),
                    "sweep" => Step::Sweep(words.number()),
                    "rest" => {
                        let page = u128::from(words.number::<u64>()).into();
                        Step::EditPages(PageEdits {
                            edits: vec![PageEdit { page, rests: words.number(), ..PageEdit::default() }],
                        })
                    }
                    _ => Step::Enable(()),
                };
                step.to_command(queue)
            }
            "shards" => {
                let config = self.config(config(), words);
                super::shards::command(&self.node.state(), &config, words)
            }
            "tick" => Command::Tick,
            "replay" => Command::Replay {
                queue: self.queue(words.next()),
                limit: words.number(),
                key: words.option("key").map(owned),
                from: words.option("from").map_or(MessageId { index: 0, ordinal: 0 }, id),
                within_ms: words.option("within").map(number),
                after: words.option("after").map(scenarios::place),
            },
            "delivered" => Command::Delivered { consumer: self.consumer(words.next()), upto: words.number() },
            "requeue-tail" => RequeueTail::command(
                self.queue(words.next()),
                words.number(),
                words.number(),
                RequeueFrom::default(),
                9,
            ),
            "recall" => Command::Recall {
                queue: self.queue(words.next()),
                worker: words.number(),
                limit: words.number(),
                from: match (words.option("done"), words.option("dead")) {
                    (Some(at), _) => {
                        let (at, message) = at.split_once('@').unwrap();
                        RequeueFrom::Done { at: number(at), id: id(message) }
                    }
                    (None, Some(message)) => RequeueFrom::Dead { id: id(message) },
                    (None, None) => RequeueFrom::default(),
                },
            },
            "purge" => {
                let queue = self.queue(words.next());
                scenarios::purge(queue, words)
            }
            "once" => {
                let (client, sequence) = (words.number(), words.number());
                let command = Box::new(self.command(&words.rest().join(" ")));
                Command::Once { client, sequence, command }
            }
            other => scenarios::command(other, words),
        };
        assert!(words.words.is_empty(), "words are left over: {line}");
        command
    }

    fn complete(&self, words: &mut Words<'_>) -> Command {
        let (queue, consumer) = (self.queue(words.next()), self.consumer(words.next()));
        let released_upto = words.option("released").map_or(0, number);
        let pace = match (words.option("hold"), words.option("delay"), words.option("note")) {
            (None, None, None) => None,
            (hold, delay, note) => Some(PolitenessUpdate {
                hold_ms: hold.map_or(0, number),
                delay_ms: delay.map_or(0, number),
                note: note.map(owned),
            }),
        };
        let release = words.flag("release");
        let mut completions: Vec<Completion> = Vec::new();
        let mut visits = Vec::new();
        for mut word in words.rest() {
            if word.contains('@') {
                let (lease, results) = (lease(word), Vec::new());
                completions.push(Completion { lease, results, pace: pace.clone(), release });
            } else {
                let (hints, result) = (cut(&mut word, '?'), result(word));
                visits.extend(hints.map(|hints| visit(result.sequence, hints)));
                completions.last_mut().unwrap().results.push(result);
            }
        }
        CompleteVisits::command(Command::Complete { queue, consumer, completions, released_upto }, visits)
    }

    /// Applies `line`; `None` if it only sets the time.
    pub(super) fn apply(&mut self, line: &str) -> Option<(Entry, Vec<Reply>)> {
        if let Some(time) = line.strip_prefix("at ") {
            self.now = number(time.trim());
            return None;
        }
        let lines: Vec<&str> = line.split(';').map(str::trim).collect();
        let commands: Vec<Command> = lines.iter().map(|line| self.command(line)).collect();
        let replies = self.node.apply(self.now, commands.clone());
        for (command, reply) in commands.iter().zip(&replies) {
            if let (Command::CreateQueue { name, .. }, Reply::Queue { queue, created: true }) =
                (command, reply)
            {
                self.queues.insert(name.clone(), *queue);
            }
            if let Reply::Attached(attached) = reply {
                self.epochs.insert(attached.consumer.node, attached.consumer.epoch);
            }
        }
        Some((Entry { stamp: self.now, commands }, replies))
    }

    /// Traces the effects of `line`.
    fn tell(&mut self, line: &str) -> String {
        let Some((_, replies)) = self.apply(line) else { return String::new() };
        let mut scenario = String::new();
        for reply in replies {
            tell_reply(&mut scenario, &reply);
        }
        self.tell_changes(&mut scenario);
        scenario
    }

    fn tell_changes(&mut self, scenario: &mut String) {
        let mut now: BTreeMap<String, String> = BTreeMap::new();
        let state = self.node.state();
        for (order, queue) in state.queues().unwrap().into_iter().enumerate() {
            let place = |what: &str| format!("{order:03} {what}");
            now.insert(place(""), tell_queue(&queue.name, queue.state, &queue.counters));
            for key in self.node.keys(queue.id) {
                let mut text = format!("{}: ready {}", name(&key.key), key.ready);
                for (what, count) in [
                    ("delayed", key.delayed),
                    ("leased", key.leased),
                    ("units", key.units),
                    ("delay", key.delay_ms),
                ] {
                    if count > 0 {
                        write!(text, ", {what} {count}").unwrap();
                    }
                }
                // Print the hold as an absolute time, so that it does not change with each entry.
                if key.hold_ms > 0 {
                    write!(text, ", held until {}", state.log_time().unwrap() + key.hold_ms).unwrap();
                }
                if let Some(lease) = &key.lease {
                    let Consumer { node, epoch } = lease.consumer;
                    write!(text, ", w{node}.{epoch} until {} under {}", lease.expires_at, lease.fence)
                        .unwrap();
                }
                if key.exhausted {
                    text.push_str(", exhausted");
                }
                now.insert(place(&format!("key {}", name(&key.key))), format!("  {text}"));
            }
            for dead in state.dead_letters(queue.id, None, usize::MAX).unwrap() {
                let id = dead.id;
                let text = format!(
                    "  dead {}.{} of {} at {}: {} after {} deliveries",
                    id.index,
                    id.ordinal,
                    name(&dead.key),
                    dead.at,
                    dead.reason,
                    dead.attempts
                );
                now.insert(place(&format!("letter {:06}.{:06}", id.index, id.ordinal)), text);
            }
            for done in state.done_messages(queue.id, None, usize::MAX).unwrap() {
                let id = done.id;
                let text =
                    format!("  kept {}.{} of {}, done at {}", id.index, id.ordinal, name(&done.key), done.at);
                now.insert(place(&format!("kept {:06}.{:06}", id.index, id.ordinal)), text);
            }
        }
        scenarios::tell_state(&state, &mut now);
        for (place, text) in &now {
            if self.told.get(place) != Some(text) {
                writeln!(scenario, "  {text}").unwrap();
            }
        }
        for (place, text) in &self.told {
            if !now.contains_key(place) {
                writeln!(scenario, "  {} is gone", text.split([':', ',']).next().unwrap()).unwrap();
            }
        }
        self.told = now;
    }
}

fn tell_queue(name: &str, state: QueueState, c: &dolomedes_raft::command::Counters) -> String {
    let mut text = format!("{name}: {state:?}, accepted {}", c.accepted);
    for (what, count) in [
        ("duplicates", c.duplicates),
        ("ready", c.ready),
        ("delayed", c.delayed),
        ("leased", c.leased),
        ("done", c.done),
        ("dead", c.dead),
        ("retries", c.retries),
        ("lost", c.lost),
        ("units", c.units),
        ("bytes", c.bytes),
        ("purged", c.purged),
    ] {
        if count > 0 {
            write!(text, ", {what} {count}").unwrap();
        }
    }
    text
}

/// A key as text; a long one is shortened.
pub(super) fn name(key: &[u8]) -> String {
    let text = String::from_utf8_lossy(key);
    if text.len() > 20 { format!("{}… ({} bytes)", &text[..3], text.len()) } else { text.into_owned() }
}

fn list<T>(items: &[T], tell: impl Fn(&T) -> String) -> String {
    if items.is_empty() { "none".to_owned() } else { items.iter().map(tell).collect::<Vec<_>>().join(" ") }
}

fn tell_reply(scenario: &mut String, reply: &Reply) {
    match reply {
        Reply::Done => writeln!(scenario, "  -> done"),
        Reply::Queue { queue, created } => {
            writeln!(scenario, "  -> queue {queue}{}", if *created { ", new" } else { ", as it was" })
        }
        Reply::Put(statuses) => writeln!(scenario, "  -> {}", list(statuses, |status| format!("{status:?}"))),
        Reply::Claimed(claimed) => {
            tell_claimed(scenario, claimed);
            Ok(())
        }
        Reply::Renewed(stand) => {
            writeln!(
                scenario,
                "  -> {}",
                list(stand, |stands| String::from(if *stands { "renewed" } else { "gone" }))
            )
        }
        Reply::Completed(verdicts) => {
            for verdict in verdicts {
                tell_verdict(scenario, verdict);
            }
            Ok(())
        }
        Reply::Attached(Attached { consumer, judged_upto, refused, leases_ended }) => writeln!(
            scenario,
            "  -> w{}.{}, judged up to {judged_upto}, refused {}, leases ended {leases_ended}",
            consumer.node,
            consumer.epoch,
            list(refused, u64::to_string)
        ),
        Reply::Redriven(count) => writeln!(scenario, "  -> redriven {count}"),
        Reply::Checkpoint { written, version } => {
            writeln!(scenario, "  -> {}, version {version}", if *written { "written" } else { "not written" })
        }
        Reply::Ticked { next_due_ms } => {
            writeln!(scenario, "  -> ticked, next due {}", tell_due(*next_due_ms))
        }
        Reply::Refused(refusal) => writeln!(scenario, "  -> refused: {refusal}"),
        other => writeln!(scenario, "  -> {}", scenarios::reply(other)),
    }
    .unwrap();
}

fn tell_due(next_due_ms: Option<u64>) -> String {
    next_due_ms.map_or("never".to_owned(), |due| format!("in {due}"))
}

fn tell_claimed(scenario: &mut String, claimed: &Claimed) {
    writeln!(scenario, "  -> claimed, {:?}, next due {}", claimed.state, tell_due(claimed.next_due_ms))
        .unwrap();
    for grant in &claimed.grants {
        write!(
            scenario,
            "     {}@{} for {}, delay {}",
            name(&grant.lease.key),
            grant.lease.fence,
            grant.ttl_ms,
            grant.delay_ms
        )
        .unwrap();
        if grant.hold_ms > 0 {
            write!(scenario, ", held for {}", grant.hold_ms).unwrap();
        }
        if let Some(note) = &grant.note {
            write!(scenario, ", note {}", name(note)).unwrap();
        }
        let messages = list(&grant.messages, |message| {
            let attempt = if message.attempt > 1 {
                format!(" attempt {} after {} failures", message.attempt, message.failures)
            } else {
                String::new()
            };
            format!(
                "[{}.{} {}{attempt}]",
                message.id.index,
                message.id.ordinal,
                tell_payload(&message.payload)
            )
        });
        writeln!(scenario, ": {messages}, left {}", grant.ready_left).unwrap();
    }
}

fn tell_verdict(scenario: &mut String, verdict: &CompletionVerdict) {
    let results: Vec<_> = verdict.accepted.iter().zip(&verdict.dead).collect();
    let results = list(&results, |(accepted, dead)| {
        let text = match (accepted, dead) {
            (true, true) => "dead",
            (true, false) => "accepted",
            (false, _) => "refused",
        };
        text.to_owned()
    });
    let released = if verdict.released { ", key released" } else { "" };
    writeln!(scenario, "  -> {results}{released}, left {}", verdict.ready_left).unwrap();
}

/// The transcript with a regenerated trace.
fn retell(text: &str) -> String {
    let mut scenario = Scenario::new();
    let mut told = String::new();
    for line in text.lines() {
        if line.starts_with(' ') {
            continue;
        }
        writeln!(told, "{line}").unwrap();
        if !line.is_empty() && !line.starts_with('#') {
            told.push_str(&scenario.tell(line));
        }
    }
    told
}

fn transcripts() -> Vec<PathBuf> {
    // Tests run in their package's directory, wherever it was built.
    let files = fs::read_dir("tests/transcripts").unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "txt")).collect();
    files.sort();
    files
}

#[test]
fn transcripts_match_their_traces() {
    let update = std::env::var_os("UPDATE_TRANSCRIPTS").is_some();
    let files = transcripts();
    assert!(!files.is_empty());
    for path in files {
        let text = fs::read_to_string(&path).unwrap();
        let told = retell(&text);
        if update {
            fs::write(&path, told).unwrap();
        } else {
            for (at, (is, should)) in told.lines().zip(text.lines()).enumerate() {
                assert_eq!(is, should, "{}:{}", path.display(), at + 1);
            }
            assert_eq!(told.lines().count(), text.lines().count(), "{}", path.display());
        }
    }
}
