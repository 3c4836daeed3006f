//! Finds members that have moved, without a quorum. Two nodes exchange their address books, and each keeps the newer
//! entries. A node calls an address rather than a member, so it also finds a member that took over another's address.
//!
//! | A node that | calls |
//! |---|---|
//! | is isolated from the leader of group 0 | all known addresses, and its seeds (`--join`) |
//! | leads group 0 and misses a member | the silent members, and its seeds |
//! | does neither | the seeds that have never answered |

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dolomedes_netproto::{backoff::Backoff, peer::PeerError};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::Instant;

use super::{
    address_book::Entries,
    directory::ISOLATION,
    node::{META, Shared},
    wire::{self, NodeRequest, NodeResponse},
};
use dolomedes_netproto::peer::{Lane, Transport as _};

/// Time between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// Calls started per round. With [`TIMEOUT`], this bounds the calls in flight.
const MAX_CALLS: usize = 8;
/// Delay between two calls to one address.
const BACKOFF: Backoff = Backoff::from_millis(250, 4_000);
/// Timeout of one exchange, including the connection.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Exchanges address books for as long as the node runs.
pub(super) async fn run(shared: Arc<Shared>, seeds: Vec<String>) {
    let mut every = crate::timer::interval(INTERVAL);
    let mut schedule = Schedule::default();
    // The seeds that have never answered, each with the last failure that was logged.
    let mut pending: BTreeMap<String, String> =
        seeds.iter().map(|seed| (seed.clone(), String::new())).collect();
    let mut calls = FuturesUnordered::new();
    loop {
        let (address, result) = tokio::select! {
            Some(ended) = calls.next() => ended,
            _ = every.tick() => {
                let isolated = shared.directory.is_isolated();
                let missed = missed_members(&shared, isolated);
                let searching = isolated || !missed.is_empty();
                let seeds = seeds.iter().filter(|seed| searching || pending.contains_key(*seed)).cloned();
                let shared = &*shared;
                calls.extend(schedule.due(seeds.chain(missed), Instant::now()).into_iter().map(|address| async move {
                    let result = exchange_at(shared, &address).await;
                    (address, result)
                }));
                continue;
            }
        };
        schedule.in_flight.remove(&address);
        match (result, pending.get_mut(&address)) {
            (Ok(node), Some(_)) => {
                tracing::info!(node, address, "found a member through --join");
                pending.remove(&address);
            }
            (Err(reason), Some(logged)) if *logged != reason => {
                tracing::warn!(address, reason, "no member answers at a --join address; retrying");
                *logged = reason;
            }
            (Err(reason), _) => tracing::debug!(address, reason, "cannot exchange addresses"),
            (Ok(_), None) => {}
        }
    }
}

/// The addresses of the members that this node has to look for.
fn missed_members(shared: &Shared, isolated: bool) -> Vec<String> {
    if !isolated && shared.leader(META) != Some(shared.number) {
        return Vec::new();
    }
    let limit = shared.extend(ISOLATION);
    let is_missed = |node: u64| node != shared.number && (isolated || shared.silent(node) > limit);
    let members = shared.directory.addresses().into_iter().filter(|(node, _)| is_missed(*node));
    members.map(|(_, address)| address).filter(|address| *address != shared.config.advertise).collect()
}

/// Exchanges address books with the member at `address`, and returns its number.
async fn exchange_at(shared: &Shared, address: &str) -> Result<u64, String> {
    let called = shared.peers.call_address(address, request(shared), TIMEOUT).await;
    let (node, response) = called.map_err(|error| match error {
        PeerError::Unreachable { detail, .. }
        | PeerError::Lost { detail, .. }
        | PeerError::Refused { detail, .. } => detail,
    })?;
    merge_response(shared, node, &response).map(|()| node)
}

/// Exchanges address books with a member whose address is known.
pub(super) async fn exchange_with(shared: &Shared, node: u64) -> Result<(), String> {
    let response = shared.peers.call(node, Lane::Control, request(shared), TIMEOUT).await;
    merge_response(shared, node, &response.map_err(|error| error.to_string())?)
}

fn request(shared: &Shared) -> bytes::Bytes {
    wire::encode_request(&NodeRequest::Addresses(shared.directory.entries()))
}

fn merge_response(shared: &Shared, from: u64, response: &[u8]) -> Result<(), String> {
    match wire::decode_response(response).map_err(|error| error.to_string())? {
        NodeResponse::Addresses(entries) => match merge(shared, from, entries) {
            true => Ok(()),
            false => Err(format!("node {from} is not a member")),
        },
        _ => Err(format!("node {from} did not list the members")),
    }
}

/// Handles the other end of an exchange.
pub(super) fn answer(shared: &Shared, from: u64, entries: Entries) -> Entries {
    merge(shared, from, entries);
    shared.directory.entries()
}

/// Merges what `from` reports, and returns whether it is a member.
pub(super) fn merge(shared: &Shared, from: u64, reported: Entries) -> bool {
    let own = &shared.config;
    if let Some(copy) = reported.by_node.get(&shared.number)
        && copy.starts >= own.starts
        && copy.address != own.advertise
    {
        tracing::warn!(
            address = copy.address,
            "a newer copy of this data directory has run, and other nodes look for it there; start that copy instead"
        );
    }
    let (isolated, mut accepted) = (shared.directory.is_isolated(), false);
    shared.directory.update(|book| accepted = book.merge(from, reported, isolated));
    accepted
}

/// When each wanted address is called next. Pure.
#[derive(Default)]
struct Schedule {
    /// The time of the next call, and the number of calls so far.
    calls: BTreeMap<String, (Instant, u32)>,
    /// The caller removes an address when its call has ended.
    in_flight: BTreeSet<String>,
}

impl Schedule {
    /// Chooses the addresses to call now, longest overdue first, and forgets those that are no longer wanted.
    fn due(&mut self, wanted: impl Iterator<Item = String>, now: Instant) -> Vec<String> {
        let before = std::mem::take(&mut self.calls);
        let mut due = Vec::new();
        for address in wanted {
            let (next, calls) = before.get(&address).copied().unwrap_or((now, 0));
            if self.calls.insert(address.clone(), (next, calls)).is_none()
                && next <= now
                && !self.in_flight.contains(&address)
            {
                due.push((next, calls, address));
            }
        }
        due.sort_by_key(|(next, ..)| *next);
        due.truncate(MAX_CALLS);
        for (_, calls, address) in &due {
            self.in_flight.insert(address.clone());
            self.calls.insert(address.clone(), (now + BACKOFF.delay(*calls), calls.saturating_add(1)));
        }
        due.into_iter().map(|(.., address)| address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_gets_its_turn() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let mut called = BTreeSet::new();
        for round in 0..3 {
            let due = schedule.due((0..3 * MAX_CALLS).map(|n| n.to_string()), start + INTERVAL * round);
            assert_eq!(due.len(), MAX_CALLS);
            called.extend(due);
            schedule.in_flight.clear();
        }
        assert_eq!(called.len(), 3 * MAX_CALLS);
    }

    #[test]
    fn calls_to_one_address_back_off() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let twice = || ["a:1", "a:1"].map(str::to_owned).into_iter();
        let rounds = (0..30).filter(|round| {
            schedule.in_flight.clear();
            schedule.due(twice(), start + INTERVAL * *round) == ["a:1"]
        });
        assert_eq!(rounds.collect::<Vec<_>>(), [0, 1, 2, 4, 8, 16, 24]);
        assert_eq!(schedule.due(twice(), start + INTERVAL * 40), ["a:1"]);
        assert!(schedule.due(twice(), start + INTERVAL * 80).is_empty(), "the last call is still in flight");
    }
}
