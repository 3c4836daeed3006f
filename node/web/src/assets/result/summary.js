// The top of the Result tab: the count, the verdict with its reasons, and the last and the next run.

import { h } from "../dom.js";
import { notice } from "../run/controls.js";
import { jobLink } from "../run/route.js";
import { describeSchedule } from "../run/schedule.js";
import { UNKNOWN, card, count, dateTime, plural } from "../widgets.js";
import { shortfallTable } from "./shortfalls.js";

const HARMLESS = "This does not affect the verdict";

const tile = (title, value, detail, tone = "") =>
  h("section.card.metric", { "aria-label": title }, h("h2", title), h(`strong.${tone}`, value), h("small", detail));

function countTile(job, kind, snapshot) {
  const value = snapshot ? `${count(snapshot.rows.length)}${snapshot.isPartial ? "+" : ""}` : UNKNOWN;
  return tile("Count", value, `Current ${kind}${job.state === "running" ? " so far" : ""}`);
}

function verdictTile({ state, complete, budget_reached, shortfalls, not_followed, not_offered }) {
  if (complete === null) return tile("Verdict", "None yet", state === "finished" ? "It cannot be read now" : `The job's state is ${state}`);
  if (!complete) {
    const cause = shortfalls.length > 0 ? `${plural(shortfalls.length, "cause")}, listed below` : `The job's state is ${state}`;
    return tile("Verdict", "Incomplete", cause, "warn");
  }
  if (budget_reached) return tile("Verdict", "Complete", "Up to the job's limit; the site may have more", "good");
  const hasOmissions = not_followed.length + not_offered.length > 0;
  return tile("Verdict", "Complete", hasOmissions ? "With the omissions below" : "Nothing is known to be missing", "good");
}

function lastRunTile({ started_at, ended_at }) {
  const time = ended_at ?? started_at;
  return tile("Last run", time ? dateTime(time) : UNKNOWN, time && (ended_at ? "Ended" : "Started"));
}

function nextRunTile({ name, state, options, next_round_at }) {
  if (["paused", "cancelled"].includes(state)) return tile("Next run", "None", `The job is ${state}`);
  if (options?.every) return tile("Next run", "Continuous", "Each page is revisited after its interval");
  if (options?.schedule) return tile("Next run", next_round_at ? dateTime(next_round_at) : UNKNOWN, describeSchedule(options));
  return tile("Next run", "None", h("a", { href: jobLink(name, "settings") }, "Run again or set a schedule"));
}

const listCard = (title, entries, aside) => entries.length > 0 && card(title, shortfallTable(entries), h("small.wide", aside));

/** `job` is the reply of `GET /v1/jobs/NAME`. `snapshot` is null until it has been read. */
export const summary = (job, kind, snapshot) => [
  h("div.grid.four.summary", countTile(job, kind, snapshot), verdictTile(job), lastRunTile(job), nextRunTile(job)),
  job.error ? notice("bad", job.error) : null,
  job.waiting ? notice("warn", job.waiting) : null,
  listCard("Missing from the result", job.shortfalls),
  listCard("Not followed, on a guess", job.not_followed, HARMLESS),
  listCard("Not offered by the site", job.not_offered, HARMLESS),
];
