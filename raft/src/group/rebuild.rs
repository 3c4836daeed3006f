//! Makes a surviving replica the sole voter of a group that has lost its quorum for good.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dolomedes_storage::{
    Error, Result,
    log::{LogOptions, LogStore, LogSync},
};
use openraft::{EmptyNode, EntryPayload};

use super::{
    format,
    types::{LeaderTerm, LogEntry, LogId, Membership, Proposal, Vote},
};
use crate::{
    codec,
    command::{Command, Entry},
};

/// Appends that membership in a new term, so that every entry in the log commits, and then `commands`. The group must not
/// be open.
pub(crate) async fn make_sole_voter(
    sync: &Arc<LogSync>,
    group: u32,
    node: u64,
    commands: Vec<Command>,
) -> Result<()> {
    let log = LogStore::open(sync, group, LogOptions::default())?;
    let last = log.last_index().or(log.purged().map(|(index, _)| index));
    let (Some(last), Some(vote)) = (last, log.read_vote()?) else {
        return Err(Error::Engine(format!("this node has no replica of group {group} to rebuild it from")));
    };
    let term = format::decode_vote(&vote)?.leader_id.term + 1;
    log.save_vote(&format::encode_vote(&Vote::new(term + 1, node)))?;
    let members = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, EmptyNode::new())]))
        .map_err(|error| Error::Engine(error.to_string()))?;
    let proposal = Proposal(codec::encode_entry(&Entry { stamp: 0, commands }).into());
    let payloads =
        [(last + 1, EntryPayload::Membership(members)), (last + 2, EntryPayload::Normal(proposal))];
    let entries = payloads.map(|(index, payload)| {
        let entry = LogEntry { log_id: LogId::new(LeaderTerm::new(term), index), payload };
        (index, format::encode_entry(&entry).into())
    });
    let (done, synced) = tokio::sync::oneshot::channel();
    log.append(entries, Box::new(move |result| _ = done.send(result)))?;
    synced.await.map_err(|_| Error::Engine("the log has closed".to_owned()))?
}
