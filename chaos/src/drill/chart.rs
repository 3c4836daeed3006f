//! The SVG chart of the HTML report: write throughput over time, with a vertical line for each event.

use std::fmt::Write as _;

use super::{
    load::Kind,
    page::{escape, put},
    report::Report,
    rig::EventKind,
};

/// The edges of the plot area, in SVG units.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 940.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 250.0;
/// The number of intervals over which writes are averaged.
const BUCKETS: usize = 160;
/// The maximum number of intervals between the ticks of an axis.
const MAX_TICKS: f64 = 8.0;

/// The label and line style of each curve.
const SERIES: [(Kind, &str, &str); 2] = [
    (Kind::Message, "Queue writes", "stroke='#333' stroke-width='1.5'"),
    (Kind::Key, "Registry writes", "stroke='#d58b2a' stroke-width='1.5'"),
];
/// The label and line style of each kind of event. Later ones are drawn on top.
const MARKERS: [(EventKind, &str, &str); 5] = [
    (EventKind::Seen, "Other event", "stroke='#999' stroke-dasharray='1 3'"),
    (EventKind::Election, "Election", "stroke='#9dbbe8'"),
    (EventKind::Leader, "New leader", "stroke='#3b6fc4' stroke-dasharray='3 3'"),
    (EventKind::Healed, "Fault ended", "stroke='#176b2c' stroke-width='1.5' stroke-dasharray='8 4'"),
    (EventKind::Fault, "Fault injected", "stroke='#b3161b' stroke-width='1.5'"),
];

/// Maps seconds and writes per second to the plot area.
struct Scale {
    seconds: f64,
    max_rate: f64,
}

impl Scale {
    fn x(&self, seconds: f64) -> f64 {
        LEFT + seconds / self.seconds * (RIGHT - LEFT)
    }

    fn y(&self, rate: f64) -> f64 {
        BOTTOM - rate / self.max_rate * (BOTTOM - TOP)
    }
}

/// Appends the chart of a drill whose duration is not zero.
pub(super) fn chart(page: &mut String, report: &Report) {
    let seconds = report.ended as f64 / 1e6;
    let curves = SERIES.map(|(kind, _, style)| {
        let writes = report.acknowledged.iter().filter(|(_, one)| *one == kind);
        (rates(writes.map(|(at, _)| *at as f64 / 1e6), seconds), style)
    });
    let peak = curves.iter().flat_map(|(rates, _)| *rates).fold(1.0, f64::max);
    let scale = Scale { seconds, max_rate: peak * 1.05 };

    page.push_str("<svg viewBox='0 0 960 300' role='img' aria-label='Acknowledged writes over time'>");
    legend(page);
    axes(page, &scale);
    for (kind, _, style) in MARKERS {
        for event in report.events.iter().filter(|event| event.what == kind && event.at <= report.ended) {
            let at = event.at as f64 / 1e6;
            put!(page, "<path d='M{:.1} {TOP}V{BOTTOM}' {style}>", scale.x(at));
            put!(page, "<title>{at:.2} s: {}</title></path>", escape(&event.text));
        }
    }
    for (rates, style) in curves {
        put!(page, "<polyline fill='none' {style} points='");
        for (bucket, rate) in rates.into_iter().enumerate() {
            let middle = (bucket as f64 + 0.5) * seconds / BUCKETS as f64;
            put!(page, "{:.1},{:.1} ", scale.x(middle), scale.y(rate));
        }
        page.push_str("'/>");
    }
    page.push_str("</svg>");
}

/// Writes per second in each bucket, from the times of the writes.
fn rates(times: impl Iterator<Item = f64>, seconds: f64) -> [f64; BUCKETS] {
    let width = seconds / BUCKETS as f64;
    let mut rates = [0.0; BUCKETS];
    for at in times {
        rates[((at / width) as usize).min(BUCKETS - 1)] += 1.0 / width;
    }
    rates
}

/// Whole numbers from 0 to `max`, in steps of 1, 2 or 5 times a power of ten.
fn ticks(max: f64) -> impl Iterator<Item = f64> {
    let mut steps = (0..9).flat_map(|power| [1, 2, 5].map(|digit| f64::from(digit * 10_u32.pow(power))));
    let step = steps.find(|step| step * MAX_TICKS >= max).unwrap_or(max);
    (0..=(max / step) as u32).map(move |tick| f64::from(tick) * step)
}

fn axes(page: &mut String, scale: &Scale) {
    for rate in ticks(scale.max_rate) {
        let y = scale.y(rate);
        put!(page, "<path d='M{LEFT} {y:.1}H{RIGHT}' stroke='#e6e6e6'/>");
        put!(page, "<text x='{LEFT}' y='{y:.1}' dx='-6' dy='4' text-anchor='end'>{rate}</text>");
    }
    for second in ticks(scale.seconds) {
        let x = scale.x(second);
        put!(page, "<path d='M{x:.1} {BOTTOM}v5' stroke='#777'/>");
        put!(page, "<text x='{x:.1}' y='{BOTTOM}' dy='19' text-anchor='middle'>{second}</text>");
    }
    let (x, y) = (LEFT.midpoint(RIGHT), TOP.midpoint(BOTTOM));
    put!(page, "<path d='M{LEFT} {TOP}V{BOTTOM}H{RIGHT}' fill='none' stroke='#777'/>");
    put!(page, "<text x='{x}' y='{BOTTOM}' dy='40' text-anchor='middle'>Time since start (s)</text>");
    put!(page, "<text transform='translate(14 {y}) rotate(-90)' text-anchor='middle'>");
    page.push_str("Acknowledged writes/s</text>");
}

fn legend(page: &mut String) {
    let curves = SERIES.iter().map(|(_, label, style)| (label, style, "h14"));
    let markers = MARKERS.iter().rev().map(|(_, label, style)| (label, style, "m12 -9v18"));
    let width = (RIGHT - LEFT) / (SERIES.len() + MARKERS.len()) as f64;
    for (index, (label, style, sample)) in curves.chain(markers).enumerate() {
        let x = LEFT + index as f64 * width;
        put!(page, "<path d='M{x:.0} 18{sample}' {style}/><text x='{x:.0}' dx='19' y='22'>{label}</text>");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_numbers() {
        for (max, expected) in [
            (0.5, &[0.0][..]),
            (3.0, &[0.0, 1.0, 2.0, 3.0]),
            (17.0, &[0.0, 5.0, 10.0, 15.0]),
            (900.0, &[0.0, 200.0, 400.0, 600.0, 800.0]),
        ] {
            assert_eq!(ticks(max).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn rates_are_per_second_and_include_the_last_instant() {
        let seconds = BUCKETS as f64 / 2.0;
        let rates = rates([0.1, 0.2, seconds].into_iter(), seconds);
        assert_eq!([rates[0], rates[1], rates[BUCKETS - 1]], [4.0, 0.0, 2.0]);
    }
}
