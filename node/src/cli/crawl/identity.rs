//! Which crawl a command means: the directories of a name, and whether new seeds join an existing crawl.

use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
};

use anyhow::ensure;
use dolomedes_crawl::{
    config::{CrawlConfig, STATE_DIR},
    crawl::explain,
};
use dolomedes_options::redact;

/// The value of `--name`.
#[derive(Clone)]
pub(in crate::cli) struct Name(PathBuf);

impl std::str::FromStr for Name {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim_end_matches('/');
        if text.starts_with(char::is_alphanumeric)
            && text.chars().all(|c| c.is_alphanumeric() || "._-".contains(c))
        {
            return Ok(Self(text.into()));
        }
        Err("expected letters, digits, dots, dashes and underscores; for a path, use --out and --data-dir")
    }
}

impl Name {
    pub(in crate::cli) fn out(&self) -> PathBuf {
        self.0.clone()
    }

    pub(in crate::cli) fn data_dir(&self) -> PathBuf {
        self.0.join(STATE_DIR)
    }
}

/// On a terminal, asks before seeds join a crawl that has none of them.
pub(super) fn confirm_joining(config: &mut CrawlConfig) -> anyhow::Result<()> {
    if config.fresh
        || config.applies
        || config.job.seeds.is_empty()
        || config.seed_file.is_some()
        || !io::stdin().is_terminal()
        || !io::stderr().is_terminal()
    {
        return Ok(());
    }
    // The crawl itself reports a directory that cannot be read.
    let stored = explain::spec_in(&config.data_dir).ok().flatten().map_or_default(|spec| spec.seeds);
    let Some(first) = stored.first() else { return Ok(()) };
    if config.job.seeds.iter().any(|seed| stored.contains(seed)) {
        return Ok(());
    }

    eprint!(
        "`{}` holds a crawl of {}.\nContinue that crawl with the new URLs added? [y/N] ",
        config.data_dir.display(),
        redact::url(first)
    );
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(
        matches!(&*answer.trim().to_lowercase(), "y" | "yes"),
        "nothing was changed; for a separate crawl, add --name NAME"
    );
    config.is_unnamed = false;
    Ok(())
}
