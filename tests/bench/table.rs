//! The results, side by side.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::load::{Load, Measured};

/// A system's name and its result for each load.
pub(crate) type Column = (String, Vec<Option<Measured>>);

/// Formats the results as a table.
pub(crate) fn text(loads: &[Load], columns: &[Column]) -> String {
    let titles: Vec<String> = loads.iter().map(|load| load.title()).collect();
    let first = titles.iter().map(String::len).max().unwrap_or(0);
    let cells: Vec<Vec<String>> = columns.iter().map(|(_, cells)| cells.iter().map(cell).collect()).collect();
    let widths: Vec<usize> = columns
        .iter()
        .zip(&cells)
        .map(|((name, _), cells)| cells.iter().map(String::len).chain([name.len()]).max().unwrap_or(0))
        .collect();
    let mut text = format!("{:first$}", "per second; p50 / p99 in ms");
    for ((name, _), width) in columns.iter().zip(&widths) {
        let _ = write!(text, "  {name:>width$}");
    }
    for (at, title) in titles.iter().enumerate() {
        let _ = write!(text, "\n{title:first$}");
        for (cells, width) in cells.iter().zip(&widths) {
            let _ = write!(text, "  {:>width$}", cells[at]);
        }
    }
    text
}

fn cell(measured: &Option<Measured>) -> String {
    match measured {
        None => "-".to_owned(),
        Some(Measured { rate, latency }) => {
            let latency = latency.map(|(p50, p99)| format!("{p50:.1} / {p99:.1}"));
            rate.map(|rate| format!("{rate:.0}")).into_iter().chain(latency).collect::<Vec<_>>().join("; ")
        }
    }
}

/// Formats the results as JSON.
pub(crate) fn json(loads: &[Load], columns: &[Column]) -> Value {
    let of = |at: usize, (name, cells): &Column| {
        let measured = cells[at]?;
        let latency = measured.latency;
        Some(json!({
            "system": name,
            "rate": measured.rate,
            "p50_ms": latency.map(|(p50, _)| p50),
            "p99_ms": latency.map(|(_, p99)| p99),
        }))
    };
    let loads = loads.iter().enumerate().map(|(at, load)| {
        let systems: Vec<Value> = columns.iter().filter_map(|column| of(at, column)).collect();
        json!({ "load": load.name(), "title": load.title(), "systems": systems })
    });
    json!({ "processors": std::thread::available_parallelism().map_or(0, usize::from), "loads": loads.collect::<Vec<_>>() })
}
