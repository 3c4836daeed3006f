//! `dolomedes changes`: what the last round of a crawl has changed.

use std::{collections::BTreeMap, io::Write as _, path::PathBuf};

use dolomedes_report::changes::{Difference, Round};

use super::{Exit, table::unless_closed};

#[derive(clap::Args)]
pub(super) struct ChangesArgs {
    /// Output directory of `crawl` or `job export`
    #[arg(default_value = "dolomedes-out")]
    out: PathBuf,
    /// Print one JSON object for each change
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ChangesArgs) -> anyhow::Result<Exit> {
    let Some(round) = Round::last(&args.out)? else {
        eprintln!(
            "there is nothing to compare yet; run the crawl again with --refresh, which starts its second round"
        );
        return Ok(Exit::Done);
    };
    let mut counts = BTreeMap::<_, u64>::new();
    let mut has_printed_all = true;
    let mut print = |change: Difference| {
        *counts
            .entry((if change.rule.is_some() { "item" } else { "page" }, change.change.as_str()))
            .or_default() += 1;
        let text = if args.json { serde_json::to_string(&change)? } else { change.to_string() };
        Ok(writeln!(std::io::stdout(), "{text}").inspect_err(|_| has_printed_all = false)?)
    };
    unless_closed(round.items(&mut print))?;
    if round.has_content || !round.has_items {
        unless_closed(round.pages(&mut print))?;
    }
    // After `| head`, the counts would be too low.
    if !has_printed_all {
        return Ok(Exit::Done);
    }

    let parts = Vec::from_iter(
        counts
            .iter()
            .map(|((noun, change), count)| format!("{} {change}", super::presets::counted(*count, noun))),
    );
    eprintln!(
        "the round of {}: {}",
        round.began,
        if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") }
    );
    if round.failed > 0 {
        eprintln!(
            "warning: {} URLs failed in that round, so changes may be missing; `dolomedes report` lists them",
            round.failed
        );
    }
    if !round.has_content && counts.contains_key(&("page", "changed")) {
        eprintln!("a crawl with --content text or markdown also shows what has changed on a page");
    }
    Ok(Exit::Done)
}
