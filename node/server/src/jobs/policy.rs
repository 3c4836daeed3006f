//! The operator's limits on what the jobs on this node may use: its credentials, and addresses that the address guard
//! does not check.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use dolomedes_crawl::{
    config::{Browsers, signing::Signer},
    middleware,
};
use dolomedes_fetch::StaticNames;
use dolomedes_options::{JobOptions, NetworkOptions, redact};
use dolomedes_sink::sink::{RemoteSink, SinkPattern};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use url::Url;

const HEADING: &str = "Job policy";
/// Lifts the limit on sinks or proxies.
const ANY: &str = "any";

/// The flags of `node` that make up a [`Policy`].
#[derive(clap::Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyFlags {
    /// Refuse jobs with remote sinks, proxies or --allow-net, except as the following flags allow; each of them implies this one; set it on every node; remembered across restarts
    #[arg(long, help_heading = HEADING)]
    restrict_jobs: bool,
    /// Let jobs use this node's database password or AWS credentials for this server, database, bucket or prefix (repeatable)
    #[arg(long, value_name = "SINK", help_heading = HEADING)]
    credentials_for: Vec<String>,
    /// Let jobs deliver to this ClickHouse or PostgreSQL server or database, or to `any`, with a password of their own (repeatable)
    #[arg(long, value_name = "SINK", help_heading = HEADING)]
    allow_job_sink: Vec<String>,
    /// Let jobs pass --allow-net for this address range or a part of it (repeatable)
    #[arg(long, value_name = "CIDR", help_heading = HEADING)]
    allow_job_net: Vec<IpNet>,
    /// Let jobs fetch through this proxy, or through `any` (repeatable)
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    allow_job_proxy: Vec<String>,
}

impl PolicyFlags {
    /// Allows these networks and proxies, and no remote sink.
    pub fn only(allow_job_net: Vec<IpNet>, allow_job_proxy: Vec<String>) -> Self {
        Self { restrict_jobs: true, allow_job_net, allow_job_proxy, ..Self::default() }
    }
}

/// An option that a [`Policy`] refuses.
#[derive(Debug, thiserror::Error)]
#[error("the node's job policy does not allow {subject}; {remedy}")]
pub struct Forbidden {
    /// What the job has asked for.
    pub subject: String,
    remedy: String,
}

fn forbidden(subject: String, remedy: &str) -> Forbidden {
    Forbidden { subject, remedy: remedy.to_owned() }
}

/// The operator's limits on jobs. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    restricted: bool,
    credentials_for: Vec<SinkPattern>,
    /// `None` allows any.
    sinks: Option<Vec<SinkPattern>>,
    nets: Vec<IpNet>,
    /// As [`endpoint`] gives them. `None` allows any.
    proxies: Option<Vec<String>>,
    /// `--zone`. Without it, the node has the zone that the cluster remembers.
    pub zone: Option<String>,
    /// `--signing-key`.
    pub signer: Option<Arc<Signer>>,
    /// `--label`.
    pub labels: Vec<String>,
    /// `--min-free-disk`.
    pub min_free_disk: Option<u64>,
    /// The browsers that the node's jobs share.
    pub browsers: Browsers,
    /// The limits of hosts that its jobs and scrapes share.
    pub hosts: dolomedes_crawl::politeness::shared::SharedHosts,
}

impl Policy {
    /// Validates the flags.
    pub fn new(flags: &PolicyFlags) -> anyhow::Result<Self> {
        let PolicyFlags { restrict_jobs, credentials_for, allow_job_sink, allow_job_net, allow_job_proxy } =
            flags;
        let lists = [credentials_for, allow_job_sink, allow_job_proxy];
        let bound: anyhow::Result<_> = credentials_for.iter().map(|text| SinkPattern::parse(text)).collect();
        let own_password = |text: &str| {
            ensure!(
                !text.starts_with("s3://"),
                "S3 always uses the node's credentials; use --credentials-for"
            );
            SinkPattern::parse(text)
        };
        Ok(Self {
            restricted: *restrict_jobs
                || !allow_job_net.is_empty()
                || lists.iter().any(|list| !list.is_empty()),
            credentials_for: bound.context("--credentials-for")?,
            sinks: allow_list(allow_job_sink, own_password).context("--allow-job-sink")?,
            nets: IpNet::aggregate(allow_job_net),
            proxies: allow_list(allow_job_proxy, |text| Ok(endpoint(&proxy(text)?)))
                .context("--allow-job-proxy")?,
            ..Self::default()
        })
    }

    /// Logs a warning if jobs have no limits.
    pub fn warn_if_open(&self) {
        if !self.restricted {
            tracing::warn!(
                "any client that may submit a job can reach private addresses; set --restrict-jobs, and name the ranges that jobs \
                 need with --allow-job-net"
            );
        }
    }

    /// The node's key, if the options ask for signatures.
    pub fn signer_for(&self, options: &JobOptions) -> Result<Option<Arc<Signer>>, Forbidden> {
        if options.sign && self.signer.is_none() {
            return Err(forbidden("--sign".into(), "an operator can start every node with --signing-key"));
        }
        Ok(self.signer.clone().filter(|_| options.sign))
    }

    /// Refuses options that jobs may not use.
    pub fn check(&self, options: &JobOptions) -> anyhow::Result<()> {
        for sink in options.sink.iter().filter_map(|text| RemoteSink::parse(text).ok().flatten()) {
            ensure!(
                !sink.uses_files(),
                "--sink `{}` names a file or socket of a node, which a job cannot use; give a host, a password and --ca-file",
                sink.name
            );
        }
        if !self.restricted {
            return Ok(());
        }
        for text in &options.sink {
            RemoteSink::parse(text)?.map_or(Ok(()), |sink| self.check_sink(&sink))?;
        }
        for net in &options.network.allow_net {
            ensure!(
                self.nets.iter().any(|allowed| allowed.contains(net)),
                forbidden(
                    format!("--allow-net {net}"),
                    &format!(
                        "an operator can add --allow-job-net {net} to `node`, or --allow-net to `serve`"
                    )
                )
            );
        }
        // The job's own server would get signatures that are valid for another host.
        for name in options.network.resolve.iter().filter(|_| options.sign) {
            ensure!(
                self.nets.iter().any(|allowed| allowed.contains(&name.address)),
                forbidden(format!("--sign with --resolve to {}", name.address), "remove that mapping")
            );
        }
        self.check_proxies(&options.network)
    }

    /// Refuses the sinks that would use this node's credentials at a place that only a client without the admin role has named.
    pub(crate) fn check_credentials(&self, options: &JobOptions) -> Result<(), Forbidden> {
        for sink in options.sink.iter().filter_map(|text| RemoteSink::parse(text).ok().flatten()) {
            if let Some(credentials) = sink.credentials()
                && !self.credentials_for.iter().any(|pattern| pattern.matches(&sink))
            {
                return Err(forbidden(
                    format!("--sink `{}` to use the node's {credentials}", sink.name),
                    "an operator can add it with --credentials-for, or submit the job with an admin token",
                ));
            }
        }
        Ok(())
    }

    /// Called before this node uses the options of `job`: to check its sinks, or to run it. Logs each use of the node's
    /// credentials, and each refusal.
    pub(crate) fn admit(&self, job: &str, options: &JobOptions) -> anyhow::Result<()> {
        self.check(options).inspect_err(|error| tracing::warn!(job, "refused a job: {error:#}"))?;
        if let Some(key) = self.signer_for(options)? {
            tracing::info!(job, ?key, "a job uses this node's signing key");
        }
        for sink in options.sink.iter().filter_map(|text| RemoteSink::parse(text).ok().flatten()) {
            if let Some(credentials) = sink.credentials() {
                tracing::info!(job, sink = sink.name, credentials, "a job uses this node's credentials");
            }
        }
        Ok(())
    }

    fn check_sink(&self, sink: &RemoteSink) -> anyhow::Result<()> {
        let among = |patterns: &[SinkPattern]| patterns.iter().any(|pattern| pattern.matches(sink));
        let name = &sink.name;
        match sink.credentials() {
            _ if among(&self.credentials_for) => Ok(()),
            None if self.sinks.as_deref().is_none_or(among) => Ok(()),
            None => {
                bail!(forbidden(format!("--sink `{name}`"), "an operator can add it with --allow-job-sink"))
            }
            Some(credentials) => bail!(forbidden(
                format!("--sink `{name}` to use the node's {credentials}"),
                "an operator can add it with --credentials-for"
            )),
        }
    }

    /// A proxy may have any address, and resolves names itself.
    fn check_proxies(&self, network: &NetworkOptions) -> anyhow::Result<()> {
        let Some(allowed) = &self.proxies else { return Ok(()) };
        let mut names = StaticNames::default();
        network.resolve.iter().for_each(|name| names.insert(&name.pattern, name.address));
        for text in network.proxy.iter().chain(&middleware::spec::proxies(&network.middleware)?) {
            let url = proxy(text)?;
            let endpoint = endpoint(&url);
            ensure!(
                allowed.contains(&endpoint),
                forbidden(format!("the proxy {endpoint}"), "an operator can add it with --allow-job-proxy")
            );
            ensure!(
                url.host_str().is_some_and(|host| names.get(host).is_none()),
                forbidden(
                    format!("--resolve to change the address of the proxy {endpoint}"),
                    "remove that mapping"
                )
            );
        }
        Ok(())
    }
}

fn allow_list<T>(
    texts: &[String],
    parse: impl Fn(&str) -> anyhow::Result<T>,
) -> anyhow::Result<Option<Vec<T>>> {
    let named: Vec<T> =
        texts.iter().filter(|text| *text != ANY).map(|text| parse(text)).collect::<Result<_, _>>()?;
    Ok((named.len() == texts.len()).then_some(named))
}

fn proxy(text: &str) -> anyhow::Result<Url> {
    dolomedes_options::proxy::parse(text).with_context(|| {
        format!("the proxy `{}` is not {}", redact::excerpt(text), dolomedes_options::proxy::FORMS)
    })
}

/// A proxy's scheme, host and port, without its login.
fn endpoint(url: &Url) -> String {
    const SOCKS_PORT: u16 = 1080;
    let (host, port) =
        (url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(SOCKS_PORT));
    format!("{}://{}:{port}", url.scheme(), host.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;
    use crate::jobs::Spec;

    fn policy(flags: &str) -> anyhow::Result<Policy> {
        let command = PolicyFlags::augment_args(clap::Command::new("node")).no_binary_name(true);
        Policy::new(&PolicyFlags::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?)
    }

    #[test]
    fn a_job_gets_only_what_the_flags_allow() {
        const OWN: &str = r#"{"sink": ["clickhouse://u:hunter2@db.test/web"]}"#;
        const POOL: &str =
            r#"{"middleware": ["{proxies: ['http://p.test', 'socks5h://u:hunter2@10.0.0.1']}"]}"#;
        for (flags, options, refusal) in [
            ("", r#"{"sink": ["s3://b"], "allow-net": ["0.0.0.0/0"], "proxy": "http://p.test"}"#, ""),
            ("--restrict-jobs", r#"{"sink": ["csv", "parquet"]}"#, ""),
            ("--restrict-jobs", OWN, "--allow-job-sink"),
            ("--allow-job-sink clickhouse://db.test", OWN, ""),
            ("--credentials-for clickhouse://db.test", OWN, ""),
            ("--allow-job-sink any", OWN, ""),
            ("--allow-job-sink any", r#"{"sink": ["s3://b"]}"#, "AWS credentials"),
            ("--credentials-for s3://b/jobs", r#"{"sink": ["s3://b/jobs/1"]}"#, ""),
            (
                "--credentials-for s3://b/jobs",
                r#"{"sink": ["csv", "s3://b/snapshots"]}"#,
                "--credentials-for",
            ),
            ("--credentials-for s3://b", r#"{"allow-net": ["10.0.0.0/8"]}"#, "--allow-job-net"),
            ("--allow-job-net 10.1.0.0/16", r#"{"allow-net": ["10.1.2.0/24"]}"#, ""),
            ("--allow-job-net 10.1.0.0/16", r#"{"allow-net": ["10.1.0.0/8"]}"#, "--allow-job-net"),
            ("--allow-job-net 10.1.0.0/16", r#"{"allow-net": ["::ffff:0:0/96"]}"#, "--allow-job-net"),
            ("--restrict-jobs", r#"{"proxy": "http://p.test"}"#, "--allow-job-proxy"),
            ("--allow-job-proxy http://p.test:80", r#"{"proxy": "http://u:hunter2@P.test/"}"#, ""),
            ("--allow-job-proxy http://p.test", POOL, "socks5h://10.0.0.1:1080"),
            ("--allow-job-proxy any", POOL, ""),
            (
                "--allow-job-proxy http://p.test",
                r#"{"proxy": "http://p.test", "resolve": ["*.test=10.0.0.1"]}"#,
                "--resolve",
            ),
        ] {
            let checked = policy(flags).unwrap().check(&Spec::options(options).unwrap());
            let error = checked.err().map_or_default(|error| format!("{error:#}"));
            assert!(
                error.contains(refusal) && error.is_empty() == refusal.is_empty(),
                "{flags} {options}: {error}"
            );
            assert!(!error.contains("hunter"), "{error}");
        }
        for flags in ["--credentials-for any", "--allow-job-sink s3://b", "--allow-job-proxy p.test:80"] {
            let flag = flags.split(' ').next().unwrap();
            assert!(format!("{:#}", policy(flags).unwrap_err()).starts_with(flag), "{flags}");
        }
    }
}
