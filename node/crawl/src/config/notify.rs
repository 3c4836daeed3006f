//! Where `--notify` posts. Its URL is a secret, so no message shows more than its host.

use anyhow::{Context as _, ensure};
use dolomedes_options::{JobOptions, NetworkOptions, options::NotifyOn, redact};
use url::Url;

/// The validated `--notify`.
#[derive(Clone)]
pub struct Target {
    /// The secret.
    pub url: Url,
    /// Which rounds are reported.
    pub rounds: NotifyOn,
    /// The job's options for reaching a host, without the headers and logins that are meant for its site.
    pub network: NetworkOptions,
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").field("rounds", &self.rounds).finish_non_exhaustive()
    }
}

impl Target {
    /// `None` without `--notify`.
    pub fn of(options: &JobOptions) -> anyhow::Result<Option<Self>> {
        let Some(url) = &options.notify else {
            ensure!(
                options.notify_on.is_none(),
                "--notify-on chooses the rounds that --notify reports; add --notify URL"
            );
            return Ok(None);
        };
        ensure!(
            options.every.is_none(),
            "--notify reports rounds, which --every does not have; use --refresh, or --schedule for a job"
        );
        let url = Url::parse(url.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.context("--notify needs a URL that begins with https:// or http://")?;
        ensure!(
            !redact::has_credentials(&url),
            "--notify sends no login; use a URL with a token in its path or query"
        );

        let NetworkOptions { allow_net, ca_file, resolve, proxy, .. } = options.network.clone();
        let network = NetworkOptions { allow_net, ca_file, resolve, proxy, ..NetworkOptions::default() };
        Ok(Some(Self { url, rounds: options.notify_on.unwrap_or_default(), network }))
    }
}
