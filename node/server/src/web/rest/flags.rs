//! The operator's settings for the work that arrives through the HTTP API. Callers can narrow them, but not widen them.

use dolomedes_crawl::config::{CrawlConfig, resolve};
use dolomedes_options::{
    JobOptions, NetworkOptions, RenderOptions, cron,
    options::{MergeDefaults as _, StaticName},
    proxy, units,
};
use dolomedes_rules::RenderMode;
use http::StatusCode;
use ipnet::IpNet;

use super::error::Error;
use crate::jobs::{Policy, PolicyFlags};

const DEFAULT_MAX_CRAWL_DELAY_MS: u64 = 60_000;
const HEADING: &str = "HTTP API";

/// Whose meaning an option has where ours differs from Firecrawl's.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub(super) enum Dialect {
    #[default]
    Dolomedes,
    Firecrawl,
}

fn host_name(text: &str) -> Result<url::Host, &'static str> {
    url::Host::parse(text).map_err(|_| "expected a host name without a port, such as `crawler`")
}

/// The flags of the HTTP API.
#[derive(clap::Args, Clone, Default)]
pub struct ApiFlags {
    /// Let the HTTP API fetch from a private or reserved address range, such as 127.0.0.0/8 (repeatable)
    #[arg(long, value_name = "CIDR", help_heading = HEADING)]
    allow_net: Vec<IpNet>,
    /// Least delay between the API's requests to a host [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = units::millis, help_heading = HEADING)]
    delay: Option<u64>,
    /// Maximum concurrent requests per host in the API's crawls and scrapes [default: 1]
    #[arg(long, value_name = "N", help_heading = HEADING)]
    per_host: Option<u32>,
    /// Apply --delay and --per-host to each crawl alone, and only --delay to this node's scrapes, instead of to the whole cluster
    #[arg(long, help_heading = HEADING)]
    politeness_per_job: bool,
    /// When the API runs JavaScript, unless a request says so [default: auto if a browser starts on this node]
    #[arg(long, value_name = "WHEN", help_heading = HEADING)]
    pub(super) render: Option<RenderMode>,
    /// The User-Agent header of the API's requests
    #[arg(long, value_name = "TEXT", help_heading = HEADING)]
    user_agent: Option<String>,
    /// Let the API fetch through this proxy, written as for `crawl`
    #[arg(long, value_name = "URL", value_parser = proxy::argument, help_heading = HEADING)]
    proxy: Option<String>,
    /// Let the API resolve a host name or `*.` pattern to a fixed address (repeatable)
    #[arg(long, value_name = "NAME=ADDR", help_heading = HEADING)]
    resolve: Vec<StaticName>,
    /// Delete the API's crawls and batches this long after they have ended, such as 24h [default: never]
    #[arg(long, value_name = "DURATION", help_heading = HEADING)]
    pub(super) expire_after: Option<String>,
    /// Whose meaning the options and results under /v2 have where the two differ [default: dolomedes]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub(super) dialect: Option<Dialect>,
    /// Accept tokens over plain HTTP from programs that call this host name; use it only on a private network (repeatable)
    #[arg(long, value_name = "HOST", value_parser = host_name, help_heading = HEADING)]
    pub(super) allow_http: Vec<url::Host>,
    /// The key that signs webhooks, which are refused without one; prefer the variable, since other users can read arguments
    #[arg(long, value_name = "TEXT", env = "DOLOMEDES_WEBHOOK_SECRET", hide_env_values = true, help_heading = HEADING)]
    pub(super) webhook_secret: Option<String>,
}

impl ApiFlags {
    /// Checks the values.
    pub fn check(&self) -> anyhow::Result<()> {
        cron::expire_after_ms(&JobOptions {
            expire_after: self.expire_after.clone(),
            ..JobOptions::default()
        })?;
        self.resolve(false).and(self.policy()).map(drop)
    }

    /// The name of a flag that is set, if any.
    pub fn first_set(&self) -> Option<&'static str> {
        let Self {
            allow_net,
            delay,
            per_host,
            politeness_per_job,
            render,
            user_agent,
            proxy,
            resolve,
            expire_after,
            dialect,
            allow_http,
            webhook_secret: _,
        } = self;
        let flags = [
            ("--allow-net", !allow_net.is_empty()),
            ("--delay", delay.is_some()),
            ("--per-host", per_host.is_some()),
            ("--politeness-per-job", *politeness_per_job),
            ("--render", render.is_some()),
            ("--user-agent", user_agent.is_some()),
            ("--proxy", proxy.is_some()),
            ("--resolve", !resolve.is_empty()),
            ("--dialect", dialect.is_some()),
            ("--allow-http", !allow_http.is_empty()),
            ("--expire-after", expire_after.is_some()),
        ];
        flags.into_iter().find_map(|(flag, is_set)| is_set.then_some(flag))
    }

    /// Whether callers beyond this machine are expected, who need tokens.
    pub fn allows_http(&self) -> bool {
        !self.allow_http.is_empty()
    }

    /// The job policy that allows these settings and nothing else.
    pub fn policy_flags(&self) -> PolicyFlags {
        PolicyFlags::only(self.allow_net.clone(), self.proxy.iter().cloned().collect())
    }

    pub(super) fn policy(&self) -> anyhow::Result<Policy> {
        Policy::new(&self.policy_flags())
    }

    pub(super) fn resolve(&self, has_browser: bool) -> anyhow::Result<(JobOptions, CrawlConfig)> {
        let Self {
            allow_net,
            delay,
            per_host,
            politeness_per_job,
            render,
            user_agent,
            proxy,
            resolve,
            expire_after: _,
            dialect: _,
            allow_http: _,
            webhook_secret: _,
        } = self.clone();
        let mut options = JobOptions {
            delay,
            per_host,
            politeness_per_job,
            rendering: RenderOptions {
                render: render.or(has_browser.then_some(RenderMode::Auto)),
                ..Default::default()
            },
            network: NetworkOptions { allow_net, user_agent, proxy, resolve, ..Default::default() },
            ..Default::default()
        };
        let config = resolve::job(Vec::new(), &options, "/".into(), "/".into())?;
        (options.delay, options.per_host) = (Some(config.run.delay_ms), Some(config.run.per_host));
        Ok((options, config))
    }
}

/// A caller's options, completed with the operator's `defaults`.
pub(super) fn within(
    options: JobOptions,
    defaults: &JobOptions,
    policy: &Policy,
) -> Result<JobOptions, Error> {
    let forbidden = |text: String| Error::new(StatusCode::FORBIDDEN, text);
    let options = options.or_else_from(defaults.clone());
    for (flag, is_wider) in [
        ("delay", options.delay < defaults.delay),
        ("per-host", options.per_host > defaults.per_host),
        ("politeness-per-job", options.politeness_per_job && !defaults.politeness_per_job),
        ("max-crawl-delay", options.max_crawl_delay.is_some_and(|ms| ms < DEFAULT_MAX_CRAWL_DELAY_MS)),
    ] {
        if is_wider {
            return Err(forbidden(format!("`{flag}` is less polite than this server allows; leave it out")));
        }
    }
    policy.check(&options).map_err(|error| {
        // The remedy names flags that do not apply to the HTTP API.
        let cause = error.to_string().replace("the node's job policy", "the HTTP API");
        forbidden(format!(
            "{}; submit such a job with `dolomedes job submit`",
            cause.split(';').next().unwrap_or_default()
        ))
    })?;
    Ok(options)
}
