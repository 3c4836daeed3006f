//! `dolomedes bench sink`: the rate from a spool to a database.

use anyhow::Context as _;
use clap::Args;
use dolomedes_options::{JobOptions, Usage};
use dolomedes_sink::sink::{SinkConfig, bench::measure};
use serde_json::{Value, json};

use super::{Exit, run_benchmark};

#[derive(Args)]
pub(super) struct SinkBench {
    /// A clickhouse:// or postgres:// address as for --sink; the rows stay in its table `bench_pages` or `bench_items_product`
    #[arg(value_name = "SPEC")]
    sink: String,
    /// Number of page records; each takes about 1 kB in the temporary directory
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    rows: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(SinkBench { sink, rows, json }: SinkBench) -> anyhow::Result<Exit> {
    let sinks =
        SinkConfig::parse(&JobOptions { sink: vec![sink], ..JobOptions::default() }).map_err(Usage)?;
    let dir = std::env::temp_dir().join(format!("dolomedes-bench-{:016x}", fastrand::u64(..)));
    std::fs::create_dir(&dir).with_context(|| format!("cannot create `{}`", dir.display()))?;
    let measured = async {
        let seconds = measure(sinks, rows, &dir).await?.as_secs_f64();
        Ok(json!({"rows": rows, "seconds": seconds, "rows_per_second": (rows as f64 / seconds) as u64}))
    };
    #[expect(clippy::disallowed_methods, reason = "the directory created above")]
    let tidy =
        async { std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove `{}`", dir.display())) };
    let describe =
        |result: &Value| format!("{} rows, {} per second", result["rows"], result["rows_per_second"]);
    run_benchmark(measured, tidy, json, describe).await
}
