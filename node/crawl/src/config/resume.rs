//! What happens when a crawl is resumed with another value of an option. A core.

use std::collections::BTreeMap;

use OnResume::{Applies, CheckedByOutput, Refused, Warns};
use anyhow::ensure;
use dolomedes_items::version_id;

use super::{CrawlConfig, JobSpec};

enum OnResume {
    /// The new value takes effect, and nothing that is stored depends on the old one.
    Applies,
    /// It takes effect, but the earlier records were made with the value that the function shows. The user is warned.
    Warns(fn(&CrawlConfig) -> String),
    /// The stored URLs depend on the value, so the resume is refused if the function finds it changed.
    Refused(fn(&JobSpec, &JobSpec) -> bool),
    /// The output knows what it was written with. Opening it refuses a removal, and warns of an addition.
    CheckedByOutput,
}

const NOT_SET: &str = "not set";

fn switch(on: bool) -> String {
    if on { "on" } else { "off" }.to_owned()
}

/// Every option of `crawl`, by its flag.
const OPTIONS: &[(&[&str], OnResume)] = &[
    (&["scope"], Refused(|old, new| old.scope != new.scope)),
    (&["include"], Refused(|old, new| old.include != new.include)),
    (&["exclude"], Refused(|old, new| old.exclude != new.exclude)),
    (&["max-depth"], Refused(|old, new| old.max_depth != new.max_depth)),
    (&["assets"], Refused(|old, new| old.assets != new.assets)),
    (&["keep-tracking"], Refused(|old, new| old.keep_tracking != new.keep_tracking)),
    (&["sort-query"], Refused(|old, new| old.sort_query != new.sort_query)),
    (&["fold-twins"], Refused(|old, new| old.fold_twins != new.fold_twins)),
    (&["ignore-robots"], Refused(|old, new| old.ignore_robots != new.ignore_robots)),
    (&["purpose"], Refused(|old, new| old.purposes != new.purposes)),
    (&["no-sitemaps"], Refused(|old, new| old.sitemaps != new.sitemaps)),
    (&["warc"], Refused(|old, new| old.warc != new.warc)),
    (&["out", "sink"], CheckedByOutput),
    // `crawl` takes only 1.
    (
        &[
            "shards",
            "copies",
            "priority",
            "node-zone",
            "node-label",
            "politeness-per-job",
            "schedule",
            "timezone",
            "expire-after",
            "seeds-from",
            "changes-to",
        ],
        Applies,
    ),
    // A new value also drops the stored robots.txt rules, which were selected by the old one.
    (&["user-agent"], Warns(|it| crate::robots::product_token(&it.network.user_agent).to_owned())),
    (
        &["content"],
        Warns(|it| it.extract.content.map_or(NOT_SET.into(), |it| format!("{:?}", it.format).to_lowercase())),
    ),
    (&["main-content"], Warns(|it| switch(it.extract.content.is_some_and(|content| content.main)))),
    (&["metadata"], Warns(|it| switch(it.extract.metadata))),
    // Adding or removing the rules is also checked by the output.
    (
        &["rules", "rules-text", "arg", "extract"],
        Warns(|it| {
            let Some(text) = &it.extract.rules else { return String::new() };
            let args = dolomedes_items::args_of(text);
            let names =
                args.iter().map(|arg| format!(" with --arg {}", arg.split('=').next().unwrap_or_default()));
            format!("version {}{}", version_id(text), names.collect::<String>())
        }),
    ),
    (&["only-changes"], Warns(|it| switch(it.run.only_changes))),
    (&["max-body"], Warns(|it| format!("{} bytes", it.network.max_body))),
    (&["assets-host"], Warns(|it| format!("[{}]", it.run.assets_hosts.join(", ")))),
    (&["follow-logout"], Warns(|it| switch(it.run.follow_logout))),
    (&["follow-action"], Warns(|it| format!("[{}]", it.run.follow_actions.patterns().join(", ")))),
    (&["ignore-query"], Warns(|it| switch(it.run.reach.ignores_query))),
    (&["external-links"], Warns(|it| switch(it.run.reach.has_external_links))),
    (&["follow-moved-seeds"], Warns(|it| switch(it.run.reach.follows_moved_seeds))),
    (&["try-sitemap"], Warns(|it| switch(it.run.reach.tries_sitemap))),
    (&["below-path"], Warns(|it| it.run.reach.below_path.clone().unwrap_or(NOT_SET.into()))),
    (&["skipped"], Warns(|it| switch(it.run.skipped))),
    (&["traps", "keep", "notify", "notify-on"], Applies),
    (&["safe-link"], Warns(|it| format!("[{}]", it.run.safe_links.patterns().join(", ")))),
    (&["render", "render-url", "no-render-url", "render-step"], Warns(|it| it.render.selection())),
    (&["screenshot"], Warns(|it| switch(it.render.screenshot))),
    (&["render-timeout", "render-images", "browser", "browsers"], Applies),
    // A new Cookie header also drops the stored cookies.
    (&["header", "credentials-host", "middleware", "send-traceparent"], Applies),
    (&["urls", "seeds", "data-dir", "config", "fresh", "retry-failed"], Applies),
    (
        &["refresh", "every", "change-by", "accept-gone", "drop-excluded", "full", "max-validator-age"],
        Applies,
    ),
    (&["warc-size", "spool-size", "json", "quiet", "hosts"], Applies),
    (&["delay", "per-host", "politeness-by", "concurrency", "max-crawl-delay"], Applies),
    (&["breaker-threshold", "breaker-cooldown", "breaker-probes", "max-attempts", "retry-delay"], Applies),
    (&["max-pages", "max-bytes", "max-pages-per-host", "max-bytes-per-host"], Applies),
    (&["allow-net", "ca-file", "proxy", "resolve", "http", "early-data", "tls-profile"], Applies),
    (&["client-cert", "client-key", "client-pem", "sign"], Applies),
    (&["signing-key"], Warns(|it| switch(it.network.signer.is_some()))),
    (&["dns-timeout", "connect-timeout", "tls-timeout", "first-byte-timeout"], Applies),
    (&["idle-timeout", "total-timeout", "min-rate", "retry-status"], Applies),
];

/// The options that ask more of each page, or something else, than they did in the last run. Both are a [`JobSpec::last_run`].
pub(crate) fn added_options<'a>(
    last: &'a BTreeMap<String, String>,
    now: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = &'static str> + 'a {
    let has_changed = |flag: &&str| {
        let is_set = |value: &&String| *value != NOT_SET && **value != switch(false);
        // A reconciliation knows which pages were read with other rules.
        let is_new =
            if *flag == "rules" { !last.contains_key(*flag) } else { last.get(*flag) != now.get(*flag) };
        !last.is_empty() && is_new && now.get(*flag).filter(is_set).is_some()
    };
    ["content", "main-content", "metadata", "rules"].into_iter().filter(has_changed)
}

impl JobSpec {
    /// Checks that this job can resume with the settings `wanted`. The error names the flags that must not change.
    pub fn check_resumable(&self, wanted: &JobSpec) -> anyhow::Result<()> {
        let changed: Vec<String> = OPTIONS
            .iter()
            .filter(|(_, class)| matches!(class, Refused(differs) if differs(self, wanted)))
            .map(|(flags, _)| format!("--{}", flags[0]))
            .collect();
        ensure!(
            changed.is_empty(),
            "the data directory holds a crawl that was started with a different {}; repeat the original \
             options, pass --fresh to start over, or choose another --name or --data-dir{}",
            changed.join(", "),
            if changed == ["--exclude"] { "; --apply removes an exclusion" } else { "" }
        );
        Ok(())
    }

    /// Stores the options of a run, and returns a warning for each that differs from the run before.
    pub(crate) fn begin_run(&mut self, config: &CrawlConfig) -> Vec<String> {
        self.renders |= config.render.is_enabled;
        let shown = |(flags, class): &(&[&str], OnResume)| match class {
            Warns(show) => Some((flags[0].to_owned(), show(config))).filter(|(_, value)| !value.is_empty()),
            _ => None,
        };
        let now: BTreeMap<String, String> = OPTIONS.iter().filter_map(shown).collect();
        let before = std::mem::replace(&mut self.last_run, now);
        let warning = |(flag, old): (String, String)| {
            let new = self.last_run.get(&flag).filter(|new| **new != old)?;
            Some(format!(
                "warning: --{flag} is now {new}, but was {old} in the last run; the earlier records stay as they \
                 are until their pages are read again, as with --refresh"
            ))
        };
        before.into_iter().filter_map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};
    use dolomedes_options::CrawlOptions;

    use super::*;

    fn command() -> clap::Command {
        CrawlOptions::augment_args(clap::Command::new("crawl"))
    }

    fn config(flags: &str) -> CrawlConfig {
        let matches =
            command().get_matches_from(["crawl", "a.test"].into_iter().chain(flags.split_terminator('|')));
        crate::config::resolve::resolve(CrawlOptions::from_arg_matches(&matches).unwrap()).unwrap()
    }

    #[test]
    fn every_option_is_classified_once() {
        let mut defined: Vec<String> =
            command().get_arguments().map(|arg| arg.get_id().as_str().replace('_', "-")).collect();
        let mut classified: Vec<&str> = OPTIONS.iter().flat_map(|(flags, _)| flags.iter().copied()).collect();
        defined.sort_unstable();
        classified.sort_unstable();
        assert_eq!(defined, classified, "say in OPTIONS what a new option does on resume");
    }

    #[test]
    fn a_changed_option_is_refused_or_warned_of_as_classified() {
        const RULES: &str = "--rules-text|rules: [{name: a, fields: {a: {css: a}}}]";
        let key = tempfile::NamedTempFile::new().unwrap();
        let text =
            crate::config::signing::Signer::generate(&"https://bot.test".parse().unwrap(), false).unwrap();
        std::fs::write(&key, text).unwrap();
        let value = |flag| match flag {
            "scope" => "=any",
            "purpose" => "=search",
            "include" | "exclude" | "follow-action" | "safe-link" | "user-agent" => "=x",
            "max-depth" | "max-body" => "=1",
            "content" => "=html",
            "below-path" => "=/a",
            "render" => "=auto",
            "assets-host" => "=b.test",
            _ => "",
        };
        for (flags, class) in OPTIONS.iter().filter(|(_, class)| matches!(class, Warns(_) | Refused(_))) {
            let base = if flags[0] == "assets-host" { format!("{RULES}|--assets") } else { RULES.to_owned() };
            let first = config(&base);
            let second = config(&match flags[0] {
                "signing-key" => format!("{base}|--signing-key={}", key.path().display()),
                "rules" => RULES.replace("css: a", "css: b"),
                flag => format!("{base}|--{flag}{}", value(flag)),
            });
            let mut stored = first.job.clone();
            assert_eq!([stored.begin_run(&first), stored.begin_run(&first)], [[""; 0]; 2]);
            let said = match stored.check_resumable(&second.job) {
                Err(error) => matches!(class, Refused(_)).then(|| error.to_string()),
                Ok(()) => matches!(class, Warns(_)).then(|| stored.begin_run(&second).concat()),
            };
            assert!(said.is_some_and(|said| said.contains(&format!("--{}", flags[0]))), "{flags:?}");
        }
    }
}
