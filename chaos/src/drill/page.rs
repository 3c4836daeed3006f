//! The HTML report: one self-contained file without scripts.

use std::fmt::Write as _;

use super::{
    chart::chart,
    report::{Figure, Report, Verdict},
    totals::{Count, Totals},
};

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem;color:#222}\
h2{margin-top:2.5rem}table{border-collapse:collapse;margin:.5rem 0}td,th{text-align:left;padding:.15rem 1rem .15rem 0;vertical-align:top}\
.n{text-align:right}td.w{white-space:nowrap}.kept{color:#176b2c}.broken{color:#b3161b}.unknown{color:#8a6100}svg{width:100%;height:auto}\
svg text{font-size:13px;fill:#444}summary{cursor:pointer}";

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Writing to a string does not fail.
macro_rules! put {
    ($page:ident, $($text:tt)*) => { let _ = write!($page, $($text)*); };
}
pub(super) use put;

pub(super) fn page(reports: &[Report]) -> String {
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Dolomedes drills</title><style>{STYLE}</style>\
         <h1>Dolomedes drills</h1><table>"
    );
    for report in reports {
        let (class, word, _) = verdict(report);
        put!(
            page,
            "<tr><td class=\"w\"><a href=\"#{0}\">{0}</a><td class=\"w {class}\">{word}<td>",
            escape(&report.drill)
        );
        put!(page, "{}", escape(report.about()));
    }
    page.push_str("</table>");
    if reports.len() > 1 {
        put!(page, "<p>{}</p>", Totals::of(reports));
    }
    for report in reports {
        section(&mut page, report);
    }
    page.push_str("</html>\n");
    page
}

fn verdict(report: &Report) -> (&'static str, &'static str, Vec<String>) {
    match &report.verdict {
        Verdict::Kept => ("kept", report.kept(), Vec::new()),
        Verdict::Unknown(reason) => ("unknown", "unknown", vec![reason.clone()]),
        Verdict::Broken(found) => {
            let lines = found.iter().map(ToString::to_string);
            ("broken", "a promise was broken", lines.collect())
        }
    }
}

fn section(page: &mut String, report: &Report) {
    let (class, word, lines) = verdict(report);
    put!(
        page,
        "<h2 id=\"{0}\">{0}</h2><p>Plan: {1}.<br>Verdict: <b class=\"{class}\">{word}</b></p>",
        escape(&report.drill),
        escape(report.about())
    );
    for line in lines {
        put!(page, "<pre class=\"{class}\">{}</pre>", escape(&line));
    }
    if report.ended == 0 {
        return;
    }
    page.push_str("<table><tr><th>Promise<th>Verdict");
    for (promise, state) in report.promises() {
        put!(page, "<tr><td>{promise}<td class=\"{state}\">{state}");
    }
    page.push_str("</table>");
    let figures = report.figures();
    if !figures.is_empty() {
        page.push_str(
            "<table><tr><th>After a fault<th class=\"n\">p50<th class=\"n\">p99<th class=\"n\">max",
        );
        for Figure { label, ms, .. } in figures {
            put!(page, "<tr><td>{label}");
            for value in ms {
                put!(page, "<td class=\"n\">{value} ms");
            }
        }
        page.push_str("</table>");
    }
    chart(page, report);
    if !report.counts().is_empty() {
        put!(page, "<p>Workload: {}.</p>", Count::text(report.counts()));
    }
    page.push_str("<details><summary>Timeline</summary><table>");
    for event in &report.events {
        put!(page, "<tr><td class=\"n\">{:.2} s<td>{}", event.at as f64 / 1e6, escape(&event.text));
    }
    page.push_str("</table></details>");
}
