//! Joins an existing cluster, which assigns the node its number and certificate.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_netproto::{
    peer::identity::NodeKey,
    wire::{Access, Client, ClientOptions, Token, TokenKind, v1},
};
use dolomedes_options::Usage;
use dolomedes_raft::{
    cluster::{ClusterStart, NodeConfig},
    version::{self, MAX_CLUSTER_VERSION},
};
use dolomedes_storage::directory::DataDir;

use super::{Options, is_address, member, usage};
use crate::keys::{Keys, pinnable};

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks `--join` on an existing member, and says what it does there. A service may pass the flag at every start.
pub(super) fn check_restart(options: &Options, dir: &DataDir, keys: &Keys) -> anyhow::Result<()> {
    options.join.iter().try_for_each(|address| check_address(address))?;
    let place = options.data_dir.display();
    let member = member(dir, ClusterStart::Again)?;
    if let Some(token) = options.token.as_deref().map(parse_token).transpose()? {
        let own = keys.access(member)?;
        if !pinnable(&own.ca, &own.identity.certificate)?.contains(token.ca()) {
            return Err(usage(anyhow!(
                "`{place}` and --token do not match: the token is for another cluster; to join it, start with an empty \
                 --data-dir"
            )));
        }
    }
    dolomedes_telemetry::notice!(
        "`{place}` is node {} of cluster {:032x} and stays in it; looking for its members at --join {} and at their \
         stored addresses",
        member.node,
        member.cluster,
        options.join.join(",")
    );
    Ok(())
}

/// The `--join` addresses without the node's own, so that all nodes can be given the same list.
pub(super) fn seeds(options: &Options, config: &NodeConfig) -> Vec<String> {
    let is_own = |address: &String| *address == config.advertise || *address == config.listen;
    options.join.iter().filter(|address| !is_own(address)).cloned().collect()
}

fn check_address(address: &str) -> anyhow::Result<()> {
    ensure!(is_address(address), Usage(anyhow!("--join `{address}`: expected HOST:PORT")));
    Ok(())
}

/// Enrols the node through one of `members`. Safe to repeat after a crash.
pub(super) async fn join(
    options: &Options,
    dir: &DataDir,
    keys: &Keys,
    config: &mut NodeConfig,
    members: Vec<String>,
) -> anyhow::Result<ClusterStart> {
    ensure!(options.groups.is_none(), Usage(anyhow!("--groups applies only when bootstrapping a cluster")));
    let (given, mut members) = (members, Vec::new());
    for address in &given {
        check_address(address)?;
        if !is_itself(address, config).await {
            members.push(address.clone());
        }
    }
    if let (Some(address), true) = (given.first(), members.is_empty()) {
        return Err(usage(anyhow!("--join {address} is this node itself; name a member of the cluster")));
    }
    let credentials = match (options.insecure, &options.token) {
        (true, _) => None,
        (false, Some(text)) => Some(parse_token(text)?),
        (false, None) => {
            return Err(usage(anyhow!(
                "joining {} requires a token: pass --token; `dolomedes cluster token create --join` creates one",
                members.join(", ")
            )));
        }
    };
    let key = match &credentials {
        None => None,
        Some(_) => Some(keys.key()?),
    };
    if let Some(key) = &key {
        config.uuid = key.uuid();
    }
    config.joining.clone_from(&members);
    // Stores the UUID before enrolling, so that a retry gets the same node number.
    config.save(dir.path())?;
    enrol(options, config, keys, &members, credentials.zip(key)).await
}

/// Whether `address` is this node's own. A failed DNS lookup is not an error, since the name may resolve later.
async fn is_itself(address: &str, config: &NodeConfig) -> bool {
    let Ok(own) = config.listen.parse::<SocketAddr>() else { return address == config.advertise };
    let found = tokio::net::lookup_host(address).await;
    address == config.advertise || found.is_ok_and(|mut found| found.any(|found| found == own))
}

fn parse_token(text: &str) -> anyhow::Result<Token> {
    let token: Token = text.parse().map_err(|error| usage(anyhow::Error::new(error).context("--token")))?;
    match token.kind() {
        TokenKind::Join => Ok(token),
        TokenKind::Access => Err(usage(anyhow!(
            "--token: this is an access token; `dolomedes cluster token create --join` creates a join token"
        ))),
    }
}

async fn enrol(
    options: &Options,
    config: &mut NodeConfig,
    keys: &Keys,
    members: &[String],
    credentials: Option<(Token, NodeKey)>,
) -> anyhow::Result<ClusterStart> {
    let mut request = v1::EnrolRequest {
        uuid: config.uuid.to_be_bytes().to_vec().into(),
        address: config.advertise.clone(),
        version: version::label(&options.release(), MAX_CLUSTER_VERSION),
        ..v1::EnrolRequest::default()
    };
    let mut access = Access::Insecure;
    if let Some((token, key)) = &credentials {
        request.token = token.reveal();
        request.public_key = key.public().to_vec().into();
        request.proof = key.prove(token.ca(), &config.advertise)?.into();
        // The token authenticates the cluster before it is sent as a credential.
        access = Access::Token(token.clone());
    }
    let client_options = ClientOptions { deadline: JOIN_TIMEOUT, access, ..ClientOptions::default() };
    let client = Client::new(members, client_options)?;
    dolomedes_telemetry::notice!("joining through {}", members.join(", "));
    let reply = client.enrol(request).await.context("cannot join the cluster")?;
    let cluster = <[u8; 16]>::try_from(reply.cluster.as_ref())
        .map(u128::from_be_bytes)
        .ok()
        .context("invalid enrolment reply: the cluster id is not 16 bytes")?;
    if let Some((token, _)) = &credentials {
        let cas = pinnable(&reply.ca, &reply.certificate).context("invalid enrolment reply")?;
        ensure!(cas.contains(token.ca()), "the cluster's CA certificate does not match --token");
        keys.enrolled(&reply.ca, &reply.certificate)?;
    }
    config.groups = reply.groups;
    if let Some(voters) = usize::try_from(reply.voters).ok().filter(|_| options.voters.is_none()) {
        config.voters = voters;
    }
    config.joining.clear();
    config.members = reply.members.into_iter().map(|member| (member.id, member.address)).collect();
    Ok(ClusterStart::Enrolled { cluster, node: reply.node })
}
