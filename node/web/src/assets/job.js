// A job's page: charts, errors, hosts, recent results and dead letters.

import { chart } from "./chart.js";
import { h } from "./dom.js";
import { shortfallTable } from "./result/shortfalls.js";
import { errorLink } from "./run/causes.js";
import { jobLink } from "./run/route.js";
import {
  UNKNOWN, backlog, badge, bar, bytes, card, clipped, clock, compact, count, dateTime, duration, failed, finished, label,
  percent, plural, progress, roughDuration, sentence, table,
} from "./widgets.js";

const CHARTS = [
  { title: "Pages per second", key: "pages_per_second", tone: "accent", format: compact, period: "last 10 s" },
  { title: "Success rate", key: "success_rate", tone: "good", format: percent, max: 1, period: "last 10 s" },
  { title: "P95 latency", key: "p95_ms", tone: "violet", format: duration, period: "last 10 s" },
  { title: "Backlog", key: "backlog", tone: "info", format: compact, period: "URLs" },
];

function heading(job, button) {
  const { counts } = job;
  const facts = [plural(counts.pages, "page"), plural(counts.hosts, "host"), bytes(counts.bytes), job.seed];
  return h(
    "div.title",
    h("div", h("div.inline", h("h1.clip", job.name), label(job.status)), clipped(facts.filter(Boolean).join(" · "), "sub")),
    h(
      "div.progress",
      h("small", finished(job).text),
      progress(job),
    ),
    job.state === "paused" && button("resume", "Resume"),
    ["running", "failed"].includes(job.state) && button("pause", "Pause"),
  );
}

function errors(job, hasLinks) {
  const rows = Object.entries(job.errors).sort((a, b) => b[1] - a[1]);
  return card("Errors by cause", table(rows, [
    ["Cause", ([cause]) => (hasLinks ? h("a", { href: errorLink(job.name, cause) }, cause) : cause)],
    ["", ([, times]) => bar(rows[0][1], ["bad", times]), "grow"],
    ["Count", ([, times]) => count(times), "num"],
  ], "No errors"));
}

const slowHosts = (job) =>
  card("Slowest hosts", table(job.slow_hosts, [
    ["Host", (row) => clipped(row.host), "grow"],
    ["Requests", (row) => count(row.requests), "num"],
    ["Average", (row) => duration(row.mean_ms), "num"],
  ], "No recent requests"));

const blockedHosts = (job) =>
  card("Blocked hosts", table(job.open_breakers, [
    ["Host", (row) => [clipped(row.host), clipped(row.reason, "sub")], "grow"],
    ["Next probe in", (row) => roughDuration(row.next_probe_in_ms), "num"],
  ], "No host is blocked"));

function pages(job) {
  const tone = (page) => (page.error ? "bad" : page.status >= 300 ? "info" : "good");
  return card("Recent pages", table(job.pages, [
    ["Status", (page) => badge(tone(page), page.status || "none")],
    ["Page", (page) => [clipped(page.title || page.error || "Untitled"), clipped(page.url, "sub")], "grow"],
    ["Took", (page) => (page.duration_ms == null ? UNKNOWN : duration(page.duration_ms)), "num"],
    ["Time", (page) => clock(page.at_ms), "num.wide"],
  ], "No recent pages"));
}

function items(job) {
  const field = ([name, value]) => h("span.clip", { title: value }, h("small", `${name} `), value);
  return card("Recent items", table(job.items, [
    ["Rule", (item) => badge("violet", item.rule)],
    ["Item", (item) => [h("div.fields", Object.entries(item.fields).map(field)), clipped(item.url, "sub")], "grow"],
    ["Fetched", (item) => dateTime(item.at_ms), "num"],
  ], "No recent items. Only a job with rules has any"));
}

function deadLetters(job, button, hasLinks) {
  const [shown, all] = [job.dead_letters.length, failed(job)];
  const actions = h(
    "div.inline",
    h("small", shown < all ? `first ${shown} of ${count(all)}` : plural(all, "URL")),
    hasLinks && shown < all && h("a", { href: errorLink(job.name, "any") }, h("small", "All errors")),
    job.state !== "cancelled" && button("redrive", "Redrive all"),
  );
  return card("Dead letters", table(job.dead_letters, [
    ["URL", (letter) => clipped(letter.url), "grow"],
    ["Reason", (letter) => letter.reason],
    ["Attempts", (letter) => letter.attempts, "num.wide"],
  ], "No URL has failed permanently"), all > 0 && actions);
}

function overBudget(job, hasLinks) {
  const text = `${plural(job.over_host_budget, "URL")} not requested, because a host has reached its limit of pages or bytes`;
  const raise = hasLinks && h("a", { href: jobLink(job.name, "settings") }, "Raise the limit");
  return card("Over the budget", h("div.body", h("div.action", h("p", sentence(text)), raise)));
}

const shortfalls = (job, page) => card("Missing from the result", shortfallTable(job.shortfalls, page), label(job.verdict));

const sinks = (job) =>
  card("Sinks", table(job.sinks, [
    ["Sink", (sink) => [clipped(sink.name), clipped(sink.error, "sub")], "grow"],
    ["Health", (sink) => (sink.error ? badge("bad", "failing") : badge("good", "ok"))],
    ["Waiting", (sink) => count(sink.lag), "num"],
    ["Rejected", (sink) => count(sink.rejected), "num"],
  ], "No sink is open"));

function nodeState({ status, reporting }) {
  if (!status) return badge("bad", "no answer");
  if (status.trouble) return badge("bad", "failing");
  if (!reporting) return badge("warn", "not in the charts");
  return status.working ? badge("good", "crawling") : badge("", "idle");
}

function nodes(job) {
  const whileWorking = (cell) => ({ status }) => (status?.working ? cell(status) : UNKNOWN);
  return card("Nodes", table(job.nodes, [
    ["Node", (node) => [`Node ${node.id}`, clipped(node.status?.trouble, "sub")], "grow"],
    ["State", nodeState],
    ["Hosts", whileWorking((status) => count(status.hosts)), "num"],
    ["In flight", whileWorking((status) => `${status.in_flight} of ${status.limit}`), "num"],
    ["Weight", whileWorking((status) => percent(status.weight)), "num.wide"],
  ]));
}

function log(job) {
  const lines = job.nodes.flatMap(({ id, status }) => (status?.log ?? []).map((line) => ({ id, ...line })));
  return card("Log", table(lines.sort((a, b) => b.at_ms - a.at_ms), [
    ["Time", (line) => clock(line.at_ms)],
    ["Node", (line) => line.id, "wide"],
    ["Message", (line) => line.text, "grow.wrap"],
  ], "Nothing logged"));
}

/** `locked` is the reason why no action is possible now, if there is one. `slot` is for a tab other than Activity. */
export function jobPage(job, { pointer, locked, tabs, slot }) {
  const button = (action, label) => h("button", { "data-action": action, disabled: !!locked, title: locked }, label);
  // Always an element, because a slot that changes its position is built again and loses its input.
  const texts = [...new Set([job.obstacle, ...job.problems].filter(Boolean))];
  const problems = h("div.stack.problems", texts.map((text) => h(`p.banner.${job.status.tone}`, sentence(text))));
  if (slot) return [heading(job, button), tabs, problems, slot];
  const current = { ...job.current, backlog: backlog(job.counts) };
  return [
    heading(job, button),
    tabs,
    problems,
    job.shortfalls.length > 0 && shortfalls(job, tabs && { job, locked }),
    job.over_host_budget > 0 && overBudget(job, !!tabs),
    h("div.grid.four", CHARTS.map((spec) => chart(spec, job.series, current, pointer))),
    h("div.grid.three", errors(job, !!tabs), slowHosts(job), blockedHosts(job)),
    h(
      "div.grid.two",
      pages(job), items(job), deadLetters(job, button, !!tabs), sinks(job),
      job.nodes.length > 0 && [nodes(job), log(job)],
    ),
  ];
}
