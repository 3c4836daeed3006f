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
const WITH_ZONE = new Intl.DateTimeFormat("en-GB", {
  year: "numeric", month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", timeZoneName: "short",
});
/** For a time that stands beside a schedule, which may have another zone. */
export const zonedDateTime = (time) => WITH_ZONE.format(new Date(time));
/** The URLs that were given up. Those over their host's budget only wait. */
export const failed = (job) => job.counts.dead - job.over_host_budget;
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

export const badge = (tone, text) => h(`span.badge.${tone}`, text);
/** A job's `status` or `verdict`, as the server has worded it. */
export const label = ({ tone, text }) => badge(tone, text);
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
export function finished(job) {
  const { counts, budget_reached, over_host_budget } = job;
  const limit = job.options["max-pages"];
  const ended = counts.done + failed(job);
  const share = ended / (counts.urls || 1);
  // The pages of a recrawl add up over its rounds.
  const isLimited = limit && (budget_reached || counts.pages <= limit) && counts.pages / limit > share;
  if (!isLimited) {
    const over = over_host_budget > 0 ? `, ${count(over_host_budget)} over the budget` : "";
    return { share, text: `${count(ended)} of ${plural(counts.urls, "known URL")} finished${over}` };
  }
  const pages = Math.min(counts.pages, limit);
  return { share: pages / limit, text: `${count(pages)} of at most ${plural(limit, "page")}` };
}

export function progress(job) {
  const { share } = finished(job);
  const dead = (share * failed(job)) / (job.counts.done + failed(job) || 1);
  return bar(1, ["accent", share - dead], ["bad", dead]);
}

/**
 * A column is [heading, cell of a row, classes]: "num" aligns right, "grow" fills, "wide" hides on phones.
 * Rows with controls need `keyOf`; see `patch`.
 */
export function table(rows, columns, whenEmpty, keyOf) {
  if (rows.length === 0) return empty(whenEmpty);
  const head = h("tr", columns.map(([heading, , style = ""]) => h(`th.${style}`, { scope: "col" }, heading)));
  const line = (row) => h("tr", { "data-key": keyOf?.(row) }, columns.map(([, cell, style = ""]) => h(`td.${style}`, cell(row))));
  return h("div.scroll", h("table", h("thead", head), h("tbody", rows.map(line))));
}
