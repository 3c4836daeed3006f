//! `dolomedes-peers`: puts the same loads on Dolomedes, etcd and Redis, one system after the other, and prints the rates and
//! latencies side by side. `tests/bench/run` downloads etcd and Redis and runs it.
//!
//! Everything is durable before it is acknowledged: Dolomedes and etcd have three nodes and sync on a majority, Redis has one
//! and `appendfsync always`. None of them encrypts.
#![allow(clippy::print_stdout, reason = "its output is its result")]

mod dolomedes;
mod etcd;
mod load;
mod redis;
mod resp;
mod table;

use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::load::{Load, Measured};

/// Puts the same loads on Dolomedes, etcd and Redis, one system after the other.
#[derive(Parser, Debug)]
#[command(name = "dolomedes-peers")]
struct Options {
    /// How long each load lasts on each system
    #[arg(long, value_name = "S", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// Only these loads
    #[arg(long, value_name = "LOAD", value_delimiter = ',')]
    only: Vec<Load>,
    /// Only these systems
    #[arg(long, value_name = "SYSTEM", value_delimiter = ',')]
    systems: Vec<Kind>,
    /// The number of Dolomedes nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Dolomedes,
    /// Dolomedes with the client program that etcd gets
    EtcdPort,
    Etcd,
    Redis,
}

/// A running system under test. Dropping it stops it.
trait System {
    /// Its name and version, and how it runs.
    fn name(&self) -> String;

    /// Runs a load. `None` if the system does not support it.
    fn measure(&mut self, load: Load, during: Duration) -> anyhow::Result<Option<Measured>>;
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let chosen = |all: &[Load]| all.iter().copied().filter(|load| options.only.contains(load)).collect();
    let loads: Vec<Load> = if options.only.is_empty() {
        Load::value_variants().to_vec()
    } else {
        chosen(Load::value_variants())
    };
    let during = Duration::from_secs(options.seconds);
    let mut columns = Vec::new();
    for kind in Kind::value_variants() {
        if !options.systems.is_empty() && !options.systems.contains(kind) {
            continue;
        }
        let mut system: Box<dyn System> = match kind {
            Kind::Dolomedes => Box::new(dolomedes::Dolomedes::start(options.nodes.into())),
            Kind::EtcdPort => Box::new(etcd::EtcdPort::start(options.nodes.into())),
            Kind::Etcd => Box::new(etcd::Etcd::start()?),
            Kind::Redis => Box::new(redis::Redis::start()?),
        };
        let mut cells = Vec::new();
        for load in &loads {
            eprintln!("{}: {}", system.name(), load.title());
            cells.push(system.measure(*load, during)?);
        }
        columns.push((system.name(), cells));
    }
    let text =
        if options.json { table::json(&loads, &columns).to_string() } else { table::text(&loads, &columns) };
    println!("{text}");
    Ok(())
}
