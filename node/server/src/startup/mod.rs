//! Prepares a node's start: its listener, identity and certificates. These come from the data directory or, on the first
//! start, from bootstrapping a cluster or joining one.

mod bootstrap;
mod join;
mod listen;
pub mod worker;

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, anyhow, bail};
use dolomedes_netproto::peer::{Member, Security};
use dolomedes_options::Usage;
use dolomedes_raft::cluster::{ClusterStart, FIRST_NODE, NodeConfig};
use dolomedes_storage::directory::DataDir;
use tokio::net::TcpListener;

use crate::keys::{Authority, Keys};

/// The operator's settings, named after the flags of `dolomedes node`. `None` means the stored value or the default.
pub struct Options {
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// `--listen`.
    pub listen: Option<String>,
    /// `--advertise`.
    pub advertise: Option<String>,
    /// `--join`.
    pub join: Vec<String>,
    /// The join token.
    pub token: Option<String>,
    /// `--worker`.
    pub worker: bool,
    /// `--insecure`.
    pub insecure: bool,
    /// `--groups`.
    pub groups: Option<u32>,
    /// `--voters`.
    pub voters: Option<usize>,
}

impl Options {
    /// The release that the node reports.
    pub fn release(&self) -> String {
        let release = env!("CARGO_PKG_VERSION");
        if self.worker { dolomedes_raft::cluster::worker::release(release) } else { release.to_owned() }
    }
}

/// Everything needed to open a node.
pub struct StartupConfig {
    /// The node's stored settings.
    pub config: NodeConfig,
    /// Its bound port.
    pub listener: TcpListener,
    /// How it enters the cluster.
    pub start: ClusterStart,
    /// Its TLS settings.
    pub security: Security,
    /// `None` in an insecure cluster.
    pub authority: Option<Arc<Authority>>,
    /// The hash of the initial access token.
    pub first_access: Option<[u8; 32]>,
}

fn usage(error: anyhow::Error) -> anyhow::Error {
    Usage(error).into()
}

/// Whether `address` has the form HOST:PORT.
pub fn is_address(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

/// Binds the listener and loads the node's identity, bootstrapping or joining if it has none.
pub async fn prepare(options: &Options, dir: &DataDir) -> anyhow::Result<StartupConfig> {
    let stored = NodeConfig::load(dir.path())?;
    let keys = Keys::of(dir.path());
    if dir.identity().is_some() && stored.is_none() {
        bail!(
            "`{}` belongs to a crawl, not to a cluster's node; use another --data-dir",
            options.data_dir.display()
        );
    }
    let place = options.data_dir.display();
    match (options.insecure, keys.are_there()) {
        (true, true) => {
            return Err(usage(anyhow!(
                "`{place}` belongs to a secure cluster, which requires TLS: omit --insecure, or use another --data-dir"
            )));
        }
        (false, false) if dir.identity().is_some() => {
            return Err(usage(anyhow!(
                "`{place}` belongs to an insecure cluster: pass --insecure, or bootstrap a secure cluster in another --data-dir"
            )));
        }
        _ => {}
    }
    if options.insecure && options.token.is_some() {
        return Err(usage(anyhow!("an insecure cluster takes no token: omit --token or --insecure")));
    }
    let (listener, mut config) = listen::bind(options, stored).await?;
    let mut start = ClusterStart::Again;
    if dir.identity().is_some() {
        if !options.join.is_empty() {
            join::check_restart(options, dir, &keys)?;
        }
        config.save(dir.path())?;
    } else {
        start = first_start(options, dir, &keys, &mut config).await?;
    }
    // Not stored. The node looks for members there whenever it misses any.
    config.joining = join::seeds(options, &config);
    let (mut security, mut authority, mut first_access) = (Security::Insecure, None, None);
    if !options.insecure {
        let member = member(dir, start)?;
        let access = keys.access(member)?;
        security = Security::mutual(&access.ca, &access.identity)
            .with_context(|| format!("the certificates in `{place}` cannot be used"))?;
        authority = Some(Arc::new(keys.authority(member.cluster)?));
        if member.node == FIRST_NODE {
            first_access = keys.operator_hash()?;
        }
        if matches!(start, ClusterStart::Bootstrap { .. }) {
            dolomedes_telemetry::notice!(
                "bootstrapped a new cluster; its access token is in `{}`, and local commands can use `--data-dir {place}` instead",
                keys.operator_token().display()
            );
        }
    }
    Ok(StartupConfig { config, listener, start, security, authority, first_access })
}

fn member(dir: &DataDir, start: ClusterStart) -> anyhow::Result<Member> {
    Ok(match start {
        ClusterStart::Bootstrap { cluster } => Member { cluster, node: FIRST_NODE },
        ClusterStart::Enrolled { cluster, node } => Member { cluster, node },
        ClusterStart::Again => {
            let identity = dir.identity().context("the data directory has no IDENTITY file")?;
            Member { cluster: identity.cluster, node: identity.node_id }
        }
    })
}

/// Bootstraps a cluster or joins one.
async fn first_start(
    options: &Options,
    dir: &DataDir,
    keys: &Keys,
    config: &mut NodeConfig,
) -> anyhow::Result<ClusterStart> {
    let members = match &options.join[..] {
        // Stored members mean that the node crashed after enrolling but before saving its identity.
        [] if config.joining.is_empty() => config.members.values().cloned().collect(),
        [] => config.joining.clone(),
        join => join.to_vec(),
    };
    if members.is_empty() && dir.part_file().exists() {
        return Err(usage(anyhow!(
            "`{}` holds a part of a snapshot; pass --join with the address of the node that has part 1",
            options.data_dir.display()
        )));
    }
    if members.is_empty() {
        bootstrap::bootstrap(options, keys, config)
    } else {
        join::join(options, dir, keys, config, members).await
    }
}
