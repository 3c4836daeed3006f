//! The operator's settings for the work that arrives through the HTTP API. Callers can narrow them, but not widen them.

use anyhow::Context as _;
use dolomedes_crawl::config::{CrawlConfig, resolve};
use dolomedes_options::{
    JobOptions, cron, declaration::ServeFlags, document::read_text, options::MergeDefaults as _,
};
use dolomedes_rules::RenderMode;
use dolomedes_server::jobs::{
    Forbidden, Policy, PolicyFlags,
    spec::{MAX_CA_BYTES, set_options},
};
use http::StatusCode;

use super::error::Error;

const DEFAULT_MAX_CRAWL_DELAY_MS: u64 = 60_000;
const HEADING: &str = "HTTP API";

fn dialect(text: &str) -> Result<(), &'static str> {
    match text {
        "firecrawl" => Ok(()),
        _ => Err("/v2 always has Firecrawl's meaning; remove this option, and see the changelog of 0.1.4"),
    }
}

fn host_name(text: &str) -> Result<url::Host, &'static str> {
    url::Host::parse(text).map_err(|_| "expected a host name without a port, such as `crawler`")
}

/// The flags of the HTTP API.
#[derive(clap::Args, Clone, Default)]
pub struct ApiFlags {
    #[command(flatten)]
    pub(super) options: ServeFlags,
    /// Has no effect
    #[arg(long, value_parser = dialect, hide = true)]
    dialect: Option<()>,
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
        cron::expire_after_ms(&self.options.0)?;
        self.certificates()?;
        self.resolve(false).and(self.policy()).map(drop)
    }

    /// The name of a flag that is set, if any.
    pub fn first_set(&self) -> Option<String> {
        if self.dialect.is_some() {
            return Some("dialect".to_owned());
        }
        if self.allows_http() {
            return Some("allow-http".to_owned());
        }
        set_options(&self.options.0).ok()?.keys().next().cloned()
    }

    /// The text of `--ca-file`, or nothing.
    pub(super) fn certificates(&self) -> anyhow::Result<String> {
        let Some(path) = &self.options.0.network.ca_file else { return Ok(String::new()) };
        let name = || format!("--ca-file `{}`", path.display());
        let text = read_text(path, MAX_CA_BYTES as u64).with_context(name)?;
        anyhow::ensure!(text.contains("-----BEGIN CERTIFICATE"), "{}: expected PEM certificates", name());
        Ok(text)
    }

    /// Whether callers beyond this machine are expected, who need tokens.
    pub fn allows_http(&self) -> bool {
        !self.allow_http.is_empty()
    }

    /// The job policy that allows these settings and nothing else.
    pub fn policy_flags(&self) -> PolicyFlags {
        let network = &self.options.0.network;
        PolicyFlags::only(network.allow_net.clone(), network.proxy.iter().cloned().collect())
    }

    pub(super) fn policy(&self) -> anyhow::Result<Policy> {
        Policy::new(&self.policy_flags())
    }

    /// The defaults of the API's jobs, and the configuration of its scrapes.
    pub(super) fn resolve(&self, has_browser: bool) -> anyhow::Result<(JobOptions, CrawlConfig)> {
        let mut options = JobOptions::clone(&self.options.0);
        if has_browser {
            options.rendering.render.get_or_insert(RenderMode::Auto);
        }
        let config = resolve::job(Vec::new(), &options, "/".into(), "/".into())?;
        (options.delay, options.per_host) = (Some(config.run.delay_ms), Some(config.run.per_host));
        options.network.ca_file = None;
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
    let mut options = options.or_else_from(defaults.clone());
    options.purpose.extend(&defaults.purpose);
    options.purpose.sort();
    options.purpose.dedup();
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
    if let Some(limit) = defaults.network.max_body
        && options.network.max_body > Some(limit)
    {
        return Err(forbidden(format!("`max-body` may be at most {limit} bytes on this server")));
    }

    match policy.check(&options).map_err(anyhow::Error::downcast::<Forbidden>) {
        Ok(()) => Ok(options),
        // The policy's own remedy names flags that do not apply to the HTTP API.
        Err(Ok(Forbidden { subject, .. })) => Err(forbidden(format!(
            "the HTTP API does not allow {subject}; submit such a job with `dolomedes job submit`"
        ))),
        Err(Err(error)) => Err(forbidden(error.to_string())),
    }
}
