//! `dolomedes generate`: man pages and shell completions, from the clap definitions.

use std::{io::Write as _, path::PathBuf};

use anyhow::Context as _;
use clap::{CommandFactory as _, Subcommand};

use super::{Cli, Exit};

#[derive(Subcommand)]
pub(super) enum Generate {
    /// Print a shell completion script
    Completions {
        /// Shell to complete for
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command
    Man {
        /// Output directory
        dir: PathBuf,
    },
}

pub(super) fn run(what: Generate) -> anyhow::Result<Exit> {
    match what {
        Generate::Completions { shell } => {
            // The generator panics if its writer fails.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "dolomedes", &mut script);
            std::io::stdout().write_all(&script).context("cannot write to standard output")?;
        }
        Generate::Man { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &dir))
            .with_context(|| format!("cannot write man pages to `{}`", dir.display()))?,
    }
    Ok(Exit::Done)
}
