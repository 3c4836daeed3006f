// Formats and building blocks that the pages share.

import { h } from "./dom.js";

export const UNKNOWN = "–";
export const count = new Intl.NumberFormat("en").format;
export const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
// Rounded down, so that a few failures never show as 100%.
export const percent = (ratio) => `${Math.floor(ratio * 1000 + 1e-6) / 10}%`;
export const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" }).format;
const DATE_TIME = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" });
/** `time` is RFC 3339 text or milliseconds since the epoch. */
export const dateTime = (time) => DATE_TIME.format(new Date(time));
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
export const backlog = (counts) => counts.ready + counts.delayed + counts.leased;

export function duration(ms) {
  if (ms < 999.5) return `${compact(Number(ms.toFixed(1)))} ms`;
  if (ms < 120e3) return `${compact(ms / 1e3)} s`;
  return ms < 7200e3 ? `${Math.round(ms / 60e3)} min` : `${Math.round(ms / 3600e3)} h`;
}

export const roughDuration = (ms) => duration(Math.ceil(ms / 1e3) * 1e3);

export function bytes(size) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(size, 1)) / 3));
  return `${compact(size / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** Formats a message of the server, in which backticks quote names and commands. */
export function sentence(text) {
  // A URL or a name such as robots.txt keeps its case.
  const first = /^\S*[./]\S/.test(text) ? text.charAt(0) : text.charAt(0).toUpperCase();
  const parts = `${first}${text.slice(1)}${/[.?]$/.test(text) ? "" : "."}`.split("`");
  return parts.map((part, at) => (at % 2 ? h("samp", part) : part));
}

const STATE_TONES = { running: "good", paused: "warn", failed: "bad", finished: "info" };
const PROBLEM_LABELS = { sink: "waiting for a sink", no_seed: "reached no seed" };

export const badge = (tone, text) => h(`span.badge.${tone}`, text);
export function stateBadge(job) {
  const problem = PROBLEM_LABELS[job.problems[0]?.kind];
  if (problem) return badge("bad", problem);
  return badge(STATE_TONES[job.state] ?? "", job.budget_reached ? "budget reached" : job.state);
}
export const empty = (...content) => h("div.empty", content);
/** One line of text that may be too long for its place. */
export const clipped = (text, style = "") => h(`div.clip.${style}`, { title: text }, text);

export const card = (title, body, aside) =>
  h("section.card", { "aria-label": title }, h("header", h("h2", title), aside), body);

/** A horizontal bar of [tone, amount] segments. */
export function bar(total, ...segments) {
  let end = 0;
  const rects = segments.map(([tone, amount]) => {
    const x = end;
    end += total > 0 ? (100 * amount) / total : 0;
    return h(`rect.${tone}`, { x: `${x}%`, width: `${end - x}%`, height: "100%" });
  });
  return h("svg.bar", { "aria-hidden": true }, rects);
}

/** How far a job has come: towards its page limit if that is nearer than the end of its known URLs. */
export function finished({ counts, max_pages, budget_reached }) {
  const ended = counts.done + counts.dead;
  const share = ended / (counts.urls || 1);
  // The pages of a recrawl add up over its rounds.
  const isLimited = max_pages && (budget_reached || counts.pages <= max_pages) && counts.pages / max_pages > share;
  if (!isLimited) return { share, text: `${count(ended)} of ${plural(counts.urls, "known URL")} finished` };
  const pages = Math.min(counts.pages, max_pages);
  return { share: pages / max_pages, text: `${count(pages)} of at most ${plural(max_pages, "page")}` };
}

export function progress(job) {
  const { share } = finished(job);
  const dead = (share * job.counts.dead) / (job.counts.done + job.counts.dead || 1);
  return bar(1, ["accent", share - dead], ["bad", dead]);
}

/** A column is [heading, cell of a row, classes]: "num" aligns right, "grow" fills, "wide" hides on phones. */
export function table(rows, columns, whenEmpty) {
  if (rows.length === 0) return empty(whenEmpty);
  const head = h("tr", columns.map(([heading, , style = ""]) => h(`th.${style}`, { scope: "col" }, heading)));
  const line = (row) => h("tr", columns.map(([, cell, style = ""]) => h(`td.${style}`, cell(row))));
  return h("div.scroll", h("table", h("thead", head), h("tbody", rows.map(line))));
}
