//! The flags that name the programs which rules may `call`.

use std::{collections::BTreeMap, time::Duration};

use anyhow::ensure;
use clap::Args;
use dolomedes_options::units;
use dolomedes_rules::{Call, DEFAULT_HANDLER};

const HEADING: &str = "Handlers";
const DEFAULT_TIMEOUT_MS: u64 = 60_000;

#[derive(Args, Clone)]
pub(super) struct HandlerArgs {
    /// A program whose functions rules may `call`, such as 'shop=python -m dolomedes shop.py' (repeatable)
    #[arg(long, value_name = "[NAME=]COMMAND", help_heading = HEADING)]
    handler: Vec<String>,
    /// Maximum processes of each handler [default: one per core]
    #[arg(long, value_name = "N", requires = "handler", value_parser = clap::value_parser!(u16).range(1..=256), help_heading = HEADING)]
    handler_workers: Option<u16>,
    /// Time for one call, after which its process is killed [default: 1m]
    #[arg(long, value_name = "DURATION", requires = "handler", value_parser = units::millis, help_heading = HEADING)]
    handler_timeout: Option<u64>,
}

impl HandlerArgs {
    /// Makes them available to all rules in this process.
    pub(super) fn install(&self) -> anyhow::Result<()> {
        if self.handler.is_empty() {
            return Ok(());
        }
        let mut commands = BTreeMap::new();
        for text in &self.handler {
            let named = text.split_once('=').filter(|(name, _)| Call::is_name(name));
            let (name, command) = named.unwrap_or((DEFAULT_HANDLER, text));
            ensure!(!command.trim().is_empty(), "--handler {name} has no command");
            let is_new = commands.insert(name.to_owned(), command.to_owned()).is_none();
            ensure!(is_new, "two handlers are named `{name}`; write each as NAME=COMMAND");
        }
        let timeout_ms = self.handler_timeout.unwrap_or(DEFAULT_TIMEOUT_MS);
        ensure!(timeout_ms >= 1_000, "--handler-timeout must be at least 1s; write its unit, as in 30s");
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        let workers = self.handler_workers.map_or_else(cores, usize::from);
        dolomedes_items::handlers::install(commands, workers, Duration::from_millis(timeout_ms))
    }
}
