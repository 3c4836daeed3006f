//! Node heartbeats. Every node sends one to the leader of group 0 twice a second. The leader records its time and
//! replies with the members' addresses. A node stops when it learns that it was removed. [`super::discovery`] finds the
//! leader if it has moved.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use dolomedes_netproto::peer::{Lane, PeerClient, PeerError, Transport};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    address_book::{Entries, Entry},
    controller, discovery,
    node::{META, Shared},
    node_config::NodeConfig,
    rejection::Rejection,
    secret,
    summary::Summary,
    upgrade,
    wire::{self, NodeRequest, NodeResponse},
};
use crate::{
    command::{Command, Incarnation, Refusal, Reply},
    group::Group,
};

const INTERVAL: Duration = Duration::from_millis(500);
/// Default timeout of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// Total and per-request timeouts of the incarnation check at startup.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const STARTUP_REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// Delay between two rounds of that check.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Members contacted per round. Any of them knows the leader.
const MAX_ASKED: usize = 6;

/// The time of each node's last heartbeat.
#[derive(Debug)]
pub(super) struct Heartbeats {
    /// The last term in which this node led group 0, and when it first looked at the heartbeats in that term.
    leadership: Mutex<(Option<u64>, Instant)>,
    nodes: Mutex<HashMap<u64, Instant>>,
}

impl Default for Heartbeats {
    fn default() -> Self {
        Self { leadership: Mutex::new((None, Instant::now())), nodes: Mutex::default() }
    }
}

impl Heartbeats {
    fn note(&self, node: u64) {
        self.nodes.lock().insert(node, Instant::now());
    }

    /// Time since the last heartbeat from `node`. If this node leads group 0 in `term`, silence before that term does not
    /// count: the heartbeats went to another node.
    pub(super) fn silent(&self, node: u64, term: Option<u64>) -> Duration {
        let mut leadership = self.leadership.lock();
        if term > leadership.0 {
            *leadership = (term, Instant::now());
        }
        let since = leadership.1;
        let nodes = self.nodes.lock();
        nodes.get(&node).copied().unwrap_or(since).max(since).elapsed()
    }

    /// Drops the entries of former members.
    pub(super) fn keep(&self, members: &BTreeMap<u64, String>) {
        self.nodes.lock().retain(|node, _| members.contains_key(node));
    }
}

/// Sends heartbeats to the leader of group 0.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut every = crate::timer::interval(INTERVAL);
    // Members are tried in turn while the leader is unknown or in doubt.
    let (mut turn, mut doubted) = (0_usize, false);
    // The leader that a follower has just named.
    let mut hint: Option<u64> = None;
    let mut refreshed_at = None;
    loop {
        if hint.is_none() {
            every.tick().await;
        }
        // A voter or learner knows the members from its own rows.
        let applied = shared.meta().map(|meta| *meta.applied().borrow());
        if applied != refreshed_at {
            match refresh(&shared).await {
                Ok(()) => refreshed_at = applied,
                Err(error) => tracing::warn!(%error, "cannot read the member list"),
            }
        }
        let (leader, hinted) = (shared.leader(META), hint.take());
        if leader == Some(shared.number) {
            shared.directory.note_contact();
            let own = shared.vacancies.lock().own(Instant::now());
            shared.vacancies.lock().hear(shared.number, own, Instant::now());
            shared.on_summary(shared.number, Summary::of(&shared, shared.number));
            shared.draining.store(shared.is_to_drain(shared.number), Relaxed);
            continue;
        }
        let members: Vec<u64> =
            shared.directory.addresses().into_keys().filter(|node| *node != shared.number).collect();
        let next = || members.get(turn % members.len().max(1)).copied();
        let Some(to) = hinted.or(leader.filter(|_| !doubted)).or_else(next) else { continue };
        match ask(&shared, to, shared.heartbeat()).await {
            Ok(NodeResponse::Known { leader, nodes, leaders: all, outside, draining, summary }) => {
                if let Some(summary) = summary {
                    shared.on_summary(to, summary);
                }
                doubted = nodes.is_empty();
                {
                    let mut leaders = shared.leaders.lock();
                    if doubted {
                        turn += 1;
                        // Follows only one hint, because two stale nodes may name each other.
                        hint = leader.filter(|leader| hinted.is_none() && *leader != shared.number);
                    } else {
                        *leaders = all;
                        *shared.outside.lock() = outside;
                        shared.draining.store(draining, Relaxed);
                    }
                    match leader {
                        Some(leader) => leaders.insert(META, leader),
                        None => leaders.remove(&META),
                    };
                }
                if !doubted {
                    follow_leader(&shared, to, nodes).await;
                }
            }
            Ok(_) => {
                (turn, doubted) = (turn + 1, true);
            }
            Err(error) => {
                let reason = match Rejection::from_wire(&error, shared.number) {
                    Rejection::Removed(node) => Refusal::NodeRemoved(node).to_string(),
                    Rejection::OlderDisk(node) => older(node),
                    Rejection::TooOld(reason) => reason,
                    Rejection::Other(_) => {
                        tracing::debug!(%error, "node heartbeat failed");
                        shared.leaders.lock().remove(&META);
                        (turn, doubted) = (turn + 1, true);
                        continue;
                    }
                };
                shared.stop_reason.send_replace(Some(reason));
                return;
            }
        }
    }
}

/// Adopts the member list from the leader's reply.
async fn follow_leader(shared: &Shared, leader: u64, members: BTreeMap<u64, String>) {
    shared.directory.note_contact();
    let mut differed = false;
    shared.directory.update(|book| differed = book.follow_leader(members));
    if differed && let Err(reason) = discovery::exchange_with(shared, leader).await {
        tracing::debug!(reason, "cannot exchange addresses with the leader");
    }
}

/// Tells followers that have lost acknowledged entries to stop.
pub(super) async fn warn(shared: &Shared, group: &Group) {
    let mut outdated = group.outdated();
    while outdated.changed().await.is_ok() {
        let node = outdated.borrow_and_update().node;
        tracing::warn!(node, "a follower has lost acknowledged entries");
        // No retry: the loss is detected again while the node keeps running.
        let _ = ask(shared, node, NodeRequest::Outdated).await;
    }
}

pub(super) async fn refresh(shared: &Arc<Shared>) -> dolomedes_storage::Result<()> {
    let shared = shared.clone();
    let reading = tokio::task::spawn_blocking(move || shared.refresh_from_rows().map(drop));
    reading.await.unwrap_or(Ok(()))
}

/// The error for a node whose disk was rolled back.
fn older(node: u64) -> String {
    Refusal::OlderDisk(node).to_string()
}

/// Checks with the leader that this node's disk was not rolled back, before it joins consensus. If no leader is
/// reachable, the election may need this node, so it starts and a later heartbeat repeats the check.
///
/// # Errors
/// Why the node must not start.
pub(super) async fn check_incarnation(
    peers: &PeerClient,
    own: u64,
    config: &NodeConfig,
    version: &str,
    life: Incarnation,
) -> Result<(), String> {
    let heartbeat = NodeRequest::Heartbeat {
        address: config.advertise.clone(),
        version: version.to_owned(),
        life,
        offers: Default::default(),
    };
    let heartbeat = wire::encode_request(&heartbeat);
    let until = Instant::now() + STARTUP_CHECK_TIMEOUT;
    loop {
        let mut follow_this_one = false;
        let mut asked = BTreeSet::from([own]);
        let mut next: Vec<u64> = config.members.keys().copied().collect();
        while let Some(to) = next.pop() {
            if !asked.insert(to) || asked.len() > MAX_ASKED {
                continue;
            }
            match peers.call(to, Lane::Control, heartbeat.clone(), STARTUP_REQUEST_TIMEOUT).await {
                Ok(answer) => match wire::decode_response(&answer) {
                    Ok(NodeResponse::Known { nodes, .. }) if !nodes.is_empty() => return Ok(()),
                    Ok(NodeResponse::Known { leader: Some(leader), .. }) if leader == own => {
                        follow_this_one = true
                    }
                    Ok(NodeResponse::Known { leader: Some(leader), .. }) => next.push(leader),
                    _ => {}
                },
                Err(error) => match Rejection::from_wire(&error, own) {
                    Rejection::OlderDisk(node) => return Err(older(node)),
                    Rejection::TooOld(reason) => return Err(reason),
                    Rejection::Removed(_) | Rejection::Other(_) => {}
                },
            }
        }
        // Peers that still name this node as leader are about to elect another, so it waits for that.
        if !follow_this_one || Instant::now() > until {
            return Ok(());
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}

/// Records a node's address, release and incarnation in group 0.
pub(super) async fn register(
    shared: &Shared,
    node: u64,
    address: String,
    version: String,
    life: Incarnation,
) -> Result<(), String> {
    let meta = shared.meta().ok_or("group 0 is not on this node")?;
    let moved = Command::SetNode {
        node,
        address: Some(address),
        version: Some(version),
        wish: None,
        life: Some(life),
    };
    match meta.submit(moved).await {
        Ok(Reply::Refused(Refusal::OlderDisk(node))) if node != shared.number => {
            Err(Rejection::OlderDisk(node).into_wire())
        }
        Ok(Reply::Refused(refusal)) => Err(refusal.to_string()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Records the same for this node, which leads group 0.
pub(super) async fn register_self(shared: &Shared) -> Result<(), String> {
    let (address, version) = (shared.config.advertise.clone(), shared.options.version.clone());
    register(shared, shared.number, address, version, shared.life).await
}

/// Sends a request to a node.
pub(super) async fn ask(shared: &Shared, to: u64, ask: NodeRequest) -> Result<NodeResponse, PeerError> {
    ask_within(shared, to, ask, TIMEOUT).await
}

/// Sends a request with the given timeout.
pub(super) async fn ask_within(
    shared: &Shared,
    to: u64,
    ask: NodeRequest,
    timeout: Duration,
) -> Result<NodeResponse, PeerError> {
    let answer = shared.peers.call(to, Lane::Control, wire::encode_request(&ask), timeout).await?;
    wire::decode_response(&answer).map_err(|error| PeerError::Lost { node: to, detail: error.to_string() })
}

/// Handles a request from another node.
pub(super) async fn answer(
    shared: &Arc<Shared>,
    from: u64,
    ask: NodeRequest,
) -> Result<NodeResponse, String> {
    match ask {
        NodeRequest::Heartbeat { address, version, life, offers } => {
            shared.heartbeats.note(from);
            shared.vacancies.lock().hear(from, offers, Instant::now());
            if shared.directory.address(from).as_ref() != Some(&address) {
                // Recording the address in group 0 may need the sender's own vote.
                let entry = Entry { address: address.clone(), starts: life.starts, committed: false };
                discovery::merge(
                    shared,
                    from,
                    Entries { by_node: BTreeMap::from([(from, entry)]), highest: 0 },
                );
            }
            let leader = shared.leader(META);
            let leads = leader == Some(shared.number);
            let summary = leads.then(|| Summary::of(shared, from));
            let nodes = if leads { shared.directory.addresses() } else { BTreeMap::new() };
            if leads && !nodes.contains_key(&from) {
                return Err(format!("node {from} is not known to the cluster"));
            }
            if leads && (nodes.get(&from) != Some(&address) || !shared.knows_incarnation(from, life)) {
                register(shared, from, address, version, life).await?;
            }
            let leaders = if leads { shared.leaders.lock().clone() } else { BTreeMap::new() };
            let outside = if leads { controller::outside(shared, from) } else { BTreeSet::new() };
            let draining = leads && shared.is_to_drain(from);
            Ok(NodeResponse::Known { leader, nodes, leaders, outside, draining, summary })
        }
        // This request is also the liveness check before a leadership transfer.
        NodeRequest::GroupStates if shared.closing.load(Relaxed) => Err("it is stopping".to_owned()),
        NodeRequest::GroupStates if *shared.disk_hangs.borrow() => Err("its disk is stalled".to_owned()),
        NodeRequest::GroupStates => Ok(NodeResponse::GroupStates(controller::own_groups(shared))),
        NodeRequest::Group { group, request } => {
            let response = match shared.groups.get(group) {
                Some(group) => request.answer(group).await,
                None => return Err(format!("there is no group {group} here")),
            };
            Ok(NodeResponse::Group(response))
        }
        NodeRequest::Addresses(entries) => {
            Ok(NodeResponse::Addresses(discovery::answer(shared, from, entries)))
        }
        NodeRequest::Arbiter(request) => {
            Ok(NodeResponse::Arbiter(super::arbiter::answer(shared, from, &request)))
        }
        NodeRequest::Versions => upgrade::sync_local(shared).await.map(NodeResponse::Versions),
        NodeRequest::Secret => secret::hand_over(shared, from).map(NodeResponse::Secret),
        NodeRequest::Outdated => {
            shared.stop_reason.send_replace(Some(older(shared.number)));
            Ok(NodeResponse::Executed)
        }
        NodeRequest::Execute(step) => {
            controller::execute_locally(shared, step).await.map(|()| NodeResponse::Executed)
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_takes_no_node_for_silent() {
        let heartbeats = Heartbeats::default();
        let minute = Duration::from_secs(60);
        for term in [2, 5] {
            heartbeats.note(7);
            advance(minute).await;
            assert_eq!(heartbeats.silent(7, Some(term)), Duration::ZERO);
            assert_eq!(heartbeats.silent(8, Some(term)), Duration::ZERO);
            advance(minute).await;
            heartbeats.note(7);
            assert_eq!(heartbeats.silent(7, Some(term)), Duration::ZERO);
            assert_eq!(heartbeats.silent(8, Some(term)), minute);
        }
    }
}
