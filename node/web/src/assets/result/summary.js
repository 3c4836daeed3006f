// The top of the Result tab: the count, the verdict with its reasons, and the last and the next run.

import { h } from "../dom.js";
import { jobLink } from "../run/route.js";
import { describeSchedule } from "../run/schedule.js";
import { UNKNOWN, card, count, dateTime, plural, zonedDateTime } from "../widgets.js";
import { shortfallTable } from "./shortfalls.js";
import { siteShortfalls } from "./sites.js";

const HARMLESS = "This does not affect the verdict";

const tile = (title, value, detail, tone = "") =>
  h("section.card.metric", { "aria-label": title }, h("h2", title), h(`strong.${tone}`, value), h("small", detail));

function countTile(job, kind, snapshot) {
  const value = snapshot ? `${count(snapshot.rows.length)}${snapshot.isPartial ? "+" : ""}` : UNKNOWN;
  return tile("Count", value, `Current ${kind}${job.state === "running" ? " so far" : ""}`);
}

function verdictDetail({ complete, cause, shortfalls, not_followed, not_offered }) {
  if (shortfalls.length > 0) return `${plural(shortfalls.length, "cause")}, listed below`;
  if (complete === null) return "The verdict comes at the end of the round";
  if (!complete) return cause;
  return not_followed.length + not_offered.length > 0 ? "With the omissions below" : "Nothing is known to be missing";
}

function verdictTile(job, isStale) {
  // An outage may be the loss of the nodes that hold the result.
  if (isStale || job.verdict.text === "unknown") return tile("Verdict", "Unknown", "The cluster cannot tell now");
  return tile("Verdict", h("span.capital", job.verdict.text), verdictDetail(job), job.verdict.tone);
}

function lastRunTile({ started_at, ended_at }) {
  const time = ended_at ?? started_at;
  return tile("Last run", time ? dateTime(time) : UNKNOWN, time && (ended_at ? "Ended" : "Started"));
}

function nextRunTile({ name, state, options, next_round_at }) {
  if (["paused", "cancelled"].includes(state)) return tile("Next run", "None", `The job is ${state}`);
  if (options.every) return tile("Next run", "Continuous", "Each page is revisited after its interval");
  if (options.schedule) return tile("Next run", next_round_at ? zonedDateTime(next_round_at) : UNKNOWN, describeSchedule(options));
  return tile("Next run", "None", h("a", { href: jobLink(name, "settings") }, "Run again or set a schedule"));
}

/** `snapshot` is null until it has been read. `isStale` says that `job` is from before an outage. */
export function summary(job, { kind, snapshot, locked, isStale }) {
  const list = (title, entries, aside) =>
    entries.length > 0 && card(title, shortfallTable(entries, { job, locked }), h("small.wide", aside));
  const allSites = h("a", { href: jobLink(job.name, "sites") }, "All sites");
  return [
    h("div.grid.four.summary", countTile(job, kind, snapshot), verdictTile(job, isStale), lastRunTile(job), nextRunTile(job)),
    job.sites.length > 0 && card("Sites that fall short", siteShortfalls(job.name, job.sites), allSites),
    list("Missing from the result", job.shortfalls),
    list("Not followed, on a guess", job.not_followed, HARMLESS),
    list("Not offered by the site", job.not_offered, HARMLESS),
  ];
}
