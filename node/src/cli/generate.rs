//! `dolomedes generate`: man pages and shell completions, from the clap definitions.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::{CommandFactory as _, Subcommand};
use dolomedes_storage::file;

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
            io::stdout().write_all(&script).context("cannot write to standard output")?;
        }
        Generate::Man { dir } => {
            write_man_pages(&dir).with_context(|| format!("cannot write man pages to `{}`", dir.display()))?
        }
    }
    Ok(Exit::Done)
}

fn write_man_pages(dir: &Path) -> io::Result<()> {
    file::create_dirs(dir)?;
    clap_mangen::generate_to(Cli::command(), dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name().to_string_lossy().starts_with("dolomedes") {
            file::sync(&entry.path())?;
        }
    }
    Ok(())
}
