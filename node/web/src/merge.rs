//! Combines the nodes' activity reports into one view of a job. A core.

use std::{cmp::Reverse, collections::BTreeMap};

use dolomedes_crawl::status::activity::{
    ROWS, add_counts,
    history::{INTERVAL_MS, INTERVALS, interval_start, p95_ms, sum},
};
use dolomedes_netproto::wire::v1;
use serde::Serialize;

/// Intervals that the headline figures cover.
const CURRENT_INTERVALS: usize = 5;

#[derive(Default, Serialize)]
pub(super) struct Merged {
    series: Vec<Point>,
    current: Point,
    errors: BTreeMap<String, u64>,
    slow_hosts: Vec<v1::SlowHost>,
    pages: Vec<v1::RecentPage>,
    items: Vec<v1::RecentItem>,
    sinks: Vec<v1::SinkActivity>,
}

#[derive(Default, Serialize)]
struct Point {
    /// The end of the period.
    at_ms: u64,
    pages_per_second: f64,
    success_rate: Option<f64>,
    p95_ms: Option<f64>,
    backlog: Option<u64>,
}

impl Point {
    fn over(period: &[v1::ActivityInterval]) -> Self {
        let Some(last) = period.last() else { return Self::default() };
        let total = sum(period);
        Self {
            at_ms: last.start_ms + INTERVAL_MS,
            pages_per_second: total.pages as f64 * 1e3 / (period.len() as u64 * INTERVAL_MS) as f64,
            success_rate: (total.requests > 0).then(|| total.successes as f64 / total.requests as f64),
            p95_ms: p95_ms(&total),
            backlog: total.backlog,
        }
    }
}

/// Moves a report that has just arrived to this node's clock. Less than one interval of skew may be transit time.
pub(super) fn align(mut report: v1::JobActivityReply, now_ms: u64) -> v1::JobActivityReply {
    let (skew, behind) = (interval_start(now_ms.abs_diff(report.now_ms)), report.now_ms < now_ms);
    let intervals = report.intervals.iter_mut().map(|interval| &mut interval.start_ms);
    let pages = report.pages.iter_mut().map(|page| &mut page.at_ms);
    for time in intervals.chain(pages).chain(report.items.iter_mut().map(|item| &mut item.at_ms)) {
        *time = if behind { time.saturating_add(skew) } else { time.saturating_sub(skew) };
    }
    report
}

pub(super) fn merge(reports: Vec<v1::JobActivityReply>, now_ms: u64) -> Merged {
    let timeline = timeline(&reports, now_ms);
    let mut all = Merged {
        series: timeline.chunks(1).map(Point::over).collect(),
        current: Point::over(&timeline[timeline.len().saturating_sub(CURRENT_INTERVALS)..]),
        ..Merged::default()
    };
    for report in reports {
        add_counts(&mut all.errors, report.errors);
        report.slow_hosts.into_iter().for_each(|host| add_host(&mut all.slow_hosts, host));
        report.sinks.into_iter().for_each(|sink| add_sink(&mut all.sinks, sink));
        all.pages.extend(report.pages);
        all.items.extend(report.items);
    }
    keep_top(&mut all.slow_hosts, |host| (host.mean_ms * 1e3) as u64);
    keep_top(&mut all.pages, |page| page.at_ms);
    keep_top(&mut all.items, |item| item.at_ms);
    all
}

/// The sums over all nodes, without gaps, up to the last complete interval.
fn timeline(reports: &[v1::JobActivityReply], now_ms: u64) -> Vec<v1::ActivityInterval> {
    let mut by_start: BTreeMap<u64, Vec<&v1::ActivityInterval>> = BTreeMap::new();
    for interval in reports.iter().flat_map(|report| &report.intervals) {
        by_start.entry(interval_start(interval.start_ms)).or_default().push(interval);
    }
    let end = interval_start(now_ms);
    let oldest = end.saturating_sub(INTERVALS as u64 * INTERVAL_MS);
    let start = by_start.keys().next().map_or(end, |first| oldest.max(*first));
    (start..end)
        .step_by(INTERVAL_MS as usize)
        .map(|start_ms| v1::ActivityInterval {
            start_ms,
            ..sum(by_start.remove(&start_ms).unwrap_or_default())
        })
        .collect()
}

fn add_host(hosts: &mut Vec<v1::SlowHost>, new: v1::SlowHost) {
    let Some(host) = hosts.iter_mut().find(|host| host.host == new.host) else { return hosts.push(new) };
    host.requests = host.requests.saturating_add(new.requests);
    host.mean_ms += (new.mean_ms - host.mean_ms) * new.requests as f64 / host.requests as f64;
}

fn add_sink(sinks: &mut Vec<v1::SinkActivity>, new: v1::SinkActivity) {
    let Some(sink) = sinks.iter_mut().find(|sink| sink.name == new.name) else { return sinks.push(new) };
    sink.lag = sink.lag.saturating_add(new.lag);
    sink.rejected = sink.rejected.saturating_add(new.rejected);
    if sink.error.is_empty() {
        sink.error = new.error;
    }
}

fn keep_top<T>(rows: &mut Vec<T>, rank: impl Fn(&T) -> u64) {
    rows.sort_by_key(|row| Reverse(rank(row)));
    rows.truncate(ROWS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_different_clocks_add_up_but_the_backlog_counts_once() {
        let report = |now_ms: u64, successes, mean_ms| {
            let interval = |start_ms| v1::ActivityInterval {
                start_ms,
                pages: 10,
                requests: 10,
                successes,
                backlog: Some(70),
                ..Default::default()
            };
            let report = v1::JobActivityReply {
                now_ms,
                intervals: vec![interval(now_ms - 4_000), interval(now_ms)],
                slow_hosts: vec![v1::SlowHost { host: "a".into(), mean_ms, requests: 10 }],
                ..Default::default()
            };
            align(report, 100_000)
        };
        let reports = vec![report(100_000, 10, 10.0), report(40_000, 5, 20.0), report(900_000, 0, 60.0)];
        let all = merge(reports, 100_500);
        let series: Vec<_> = all
            .series
            .iter()
            .map(|point| (point.pages_per_second, point.success_rate, point.backlog))
            .collect();
        assert_eq!(series, [(15.0, Some(0.5), Some(70)), (0.0, None, None)]);
        assert_eq!(all.current.pages_per_second, 7.5);
        assert_eq!(all.slow_hosts, [v1::SlowHost { host: "a".into(), mean_ms: 30.0, requests: 30 }]);
    }
}
