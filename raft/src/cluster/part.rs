//! A node that starts on a restored part of a snapshot. Its groups get it as their sole voter, but only after group 0 has
//! granted it the part. Otherwise a part that was restored twice would give each group two leaders.

use std::{io::ErrorKind, sync::Arc, time::Duration};

use dolomedes_netproto::peer::PeerClient;
use dolomedes_storage::{Error, Result, directory::DataDir, engine::Engine, log::LogSync};
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::{
    forwarded::{ForwardedRequest, ForwardedResponse},
    node::{ClusterError, META},
    node_config::NodeConfig,
    rejection::Rejection,
    wire::{self, NodeRequest, NodeResponse},
};
use crate::{
    command::{
        Command, Refusal, Reply,
        placement::{RestorePart, SetPlacement},
    },
    group::restored,
};
use dolomedes_netproto::peer::{Lane, Transport as _};

const FORMAT: u8 = 1;
const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const REMEDY: &str = "This directory cannot join; delete it. `dolomedes cluster placement` lists the parts that are still missing. \
    If the node that brought a part is lost, start the whole restore again";

/// The contents of the directory's `PART` file.
pub(super) fn encode(part: &RestorePart) -> Vec<u8> {
    [vec![FORMAT], part.encode_to_vec()].concat()
}

fn load(dir: &DataDir) -> Result<Option<RestorePart>> {
    let path = dir.part_file();
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("read", path, error)),
    };
    let part = bytes.strip_prefix(&[FORMAT]).and_then(|body| RestorePart::decode(body).ok());
    let part = part.filter(|part| part.number > 1);
    part.map(Some)
        .ok_or_else(|| Error::corrupt(format!("`{}`", path.display()), "it names no part of a snapshot"))
}

/// Takes over the groups of the directory's part, if it has one. Call it before they are opened. Safe to repeat after a
/// crash.
pub(super) async fn take_over(
    dir: &DataDir,
    node: u64,
    config: &NodeConfig,
    peers: &PeerClient,
    (engine, sync): (&Arc<dyn Engine>, &Arc<LogSync>),
    last_group: u32,
) -> std::result::Result<(), ClusterError> {
    let Some(part) = load(dir)? else { return Ok(()) };
    let name = format!("part {}/{} in `{}`", part.number, part.count, dir.path().display());
    let granted = request_grant(part, node, config, peers).await;
    granted.map_err(|reason| ClusterError::Start(format!("cannot take over {name}: {reason}")))?;
    for group in 1..=last_group {
        restored::assign(&**engine, sync, group, node)?;
    }
    Ok(dir.accept_part()?)
}

/// A node that is refused its part leaves the cluster, where it would stay as a dead member.
async fn request_grant(
    part: RestorePart,
    node: u64,
    config: &NodeConfig,
    peers: &PeerClient,
) -> std::result::Result<(), String> {
    let command = Command::SetPlacement(SetPlacement { node, part: Some(part), ..SetPlacement::default() });
    let Reply::Refused(refusal) = submit(command, node, config, peers).await? else { return Ok(()) };
    submit(Command::RemoveNode { node }, node, config, peers).await?;
    Err(format!("{refusal}. {REMEDY}"))
}

/// Submits an idempotent command to group 0, through whichever member leads it.
async fn submit(
    command: Command,
    own: u64,
    config: &NodeConfig,
    peers: &PeerClient,
) -> std::result::Result<Reply, String> {
    let request = ForwardedRequest::Submit(Box::new(command));
    let request = wire::encode_request(&NodeRequest::Group { group: META, request });
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        for &member in config.members.keys().filter(|member| **member != own) {
            match peers.call(member, Lane::Control, request.clone(), REQUEST_TIMEOUT).await {
                Ok(answer) => {
                    if let Ok(NodeResponse::Group(Ok(ForwardedResponse::Reply(reply)))) =
                        wire::decode_response(&answer)
                    {
                        return Ok(*reply);
                    }
                }
                Err(error) if matches!(Rejection::from_wire(&error, own), Rejection::Removed(_)) => {
                    return Err(format!("{}. {REMEDY}", Refusal::NodeRemoved(own)));
                }
                Err(error) => tracing::debug!(%error, "cannot reach a member"),
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    Err("the leader of group 0 does not answer; start this node again once it does".to_owned())
}
