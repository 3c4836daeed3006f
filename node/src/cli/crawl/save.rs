//! `crawl --save`: the result as one file.

use std::path::PathBuf;

use anyhow::anyhow;
use dolomedes_crawl::config::CrawlConfig;
use dolomedes_items::RuleVersion;
use dolomedes_results::CurrentItems;
use dolomedes_sink::sink::{Export, Format, Rows};
use dolomedes_telemetry::notice;

use super::running::Ended;
use crate::cli::{
    Usage, items,
    progress::counter,
    table::{self, check_not_input},
};

pub(super) struct Save {
    path: PathBuf,
    format: Format,
    rules: Option<RuleVersion>,
}

impl Save {
    pub(super) fn new(path: PathBuf, config: &CrawlConfig) -> anyhow::Result<Self> {
        let rules = config.extract.rules.clone().map(RuleVersion::parse).transpose()?;
        check_not_input(&path, [&config.seed_file, &config.extract.rules_file])?;
        let format = table::format_of(&path, rules.as_ref())?;
        if let Some(dir) = std::path::absolute(&path)?.parent()
            && !dir.is_dir()
            && dir != config.job.out
        {
            return Err(Usage(anyhow!("--save: the directory `{}` does not exist", dir.display())).into());
        }
        Ok(Self { path, format, rules })
    }

    /// Returns the number of cells that the format has cut.
    pub(super) fn write(&self, ended: &Ended) -> anyhow::Result<u64> {
        let (out, shown) = (&ended.summary.out, self.path.display());
        if ended.failure().is_some() || ended.summary.ok == 0 {
            notice!("warning: `{shown}` is not written, because the crawl has stopped or failed");
            return Ok(0);
        }
        let (items, noun) = if self.rules.is_some() {
            (CurrentItems::read(items::log_in(out)?, &mut counter("lines read"))?, "items")
        } else {
            let mut rows = Rows::new()?;
            dolomedes_report::pages::each(out, |cells| rows.push("pages", cells))?;
            (rows.finish()?, "pages")
        };
        let export = Export { is_bare: self.rules.is_none(), ..Export::new(&items, self.rules.as_ref()) };
        let cut = table::write(&export, self.format, Some(&self.path))?;
        notice!("{} {noun} in {shown}", items.count());
        Ok(cut)
    }
}
