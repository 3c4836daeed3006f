//! Keeps a copy of a data directory from starting while its original runs. The copy would announce a higher start count, and
//! the cluster would then reject the original.

use std::{collections::BTreeSet, time::Duration};

use dolomedes_netproto::peer::{PeerClient, PeerError};
use futures_util::future::join_all;

use super::{
    address_book::Entries,
    node_config::NodeConfig,
    wire::{self, NodeRequest, NodeResponse},
};

/// From the refusal that a node of any release gives to a caller with its own number.
const SAME_NUMBER: &str = "another one runs under its number";
const MAX_ASKED: usize = 6;
const MEMBER_TIMEOUT: Duration = Duration::from_millis(300);
/// Only a node that has changed its address waits this long.
const ORIGINAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if the node `own` answers at an address that it had before, or that a member knows it by.
pub(super) async fn check(peers: &PeerClient, own: u64, config: &NodeConfig) -> Result<(), String> {
    // An empty address book teaches the receiver nothing.
    let request = wire::encode_request(&NodeRequest::Addresses(Entries::default()));
    let mut addresses = BTreeSet::from_iter(config.members.get(&own).cloned());
    let members = config.members.iter().filter(|(node, _)| **node != own).take(MAX_ASKED);
    let calls = members.map(|(_, address)| peers.call_address(address, request.clone(), MEMBER_TIMEOUT));
    for (_, response) in join_all(calls).await.into_iter().flatten() {
        if let Ok(NodeResponse::Addresses(mut book)) = wire::decode_response(&response) {
            addresses.extend(book.by_node.remove(&own).map(|entry| entry.address));
        }
    }
    addresses.remove(&config.advertise);
    for address in addresses {
        let answer = peers.call_address(&address, request.clone(), ORIGINAL_TIMEOUT).await;
        if matches!(answer, Err(PeerError::Refused { detail, .. }) if detail.contains(SAME_NUMBER)) {
            return Err(format!(
                "node {own} is already running at {address}, and this data directory is an older copy of it; to add a node, \
                 join with an empty --data-dir"
            ));
        }
    }
    Ok(())
}
