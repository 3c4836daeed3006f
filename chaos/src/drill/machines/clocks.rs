//! Skews the wall clocks of nodes. Monotonic clocks are not affected.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{Machines, Stop, limits::prepare_command, unsupported};

/// The source of the preloaded library that wraps `clock_gettime`.
const SOURCE: &str = include_str!("clock.c");

/// The compiled library for the node that uses `dir`.
fn library(dir: &Path) -> PathBuf {
    dir.with_file_name("clock.so")
}

/// The file with the node's clock offset in seconds, if it has one.
fn off_by(dir: &Path) -> PathBuf {
    dir.with_extension("clock")
}

/// Compiles the library beside `dir`. Returns a function that adds it to a node's command.
pub(super) fn own(dir: &Path) -> Result<fn(&mut Command, &Path), Stop> {
    let source = dir.with_file_name("clock.c");
    fs::write(&source, SOURCE).map_err(unsupported)?;
    let made =
        Command::new("cc").args(["-shared", "-fPIC", "-O2", "-o"]).args([&library(dir), &source]).output();
    let made =
        made.map_err(|error| unsupported(format!("cannot run `cc`, which clock faults need: {error}")))?;
    if !made.status.success() {
        return Err(unsupported(String::from_utf8_lossy(&made.stderr)));
    }
    Ok(|command, dir| {
        prepare_command(command, dir);
        if let Ok(off_by) = fs::read_to_string(off_by(dir)) {
            command.env("LD_PRELOAD", library(dir)).env("DOLOMEDES_CLOCK_OFF_BY", off_by);
        }
    })
}

impl Machines {
    /// Verifies that a node with a clock offset has loaded the library.
    pub(super) fn has_own_clock(&mut self, place: usize) -> Result<(), Stop> {
        let dir = self.cluster.nodes[place].dir().clone();
        if !off_by(&dir).exists() || self.cluster.process(place).has_loaded(&library(&dir)) {
            return Ok(());
        }
        let place = dir.display();
        Err(unsupported(format!(
            "the node at `{place}` did not load the clock library; is that directory mounted `noexec`?"
        )))
    }

    /// Sets a node's clock offset, which applies from its next start.
    pub(in crate::drill) fn set_clock(&mut self, node: u64, seconds: i64) -> Result<(), Stop> {
        fs::write(off_by(&self.dir(node)?), seconds.to_string()).map_err(unsupported)
    }
}
