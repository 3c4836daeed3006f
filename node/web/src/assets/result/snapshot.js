// Reads what a job has now, and what its last round has changed.

import { jobPath, query, readLines, readStream, request } from "../run/api.js";

/** How much of the current rows the browser keeps. */
const MAX_BYTES = 32e6;
const MAX_CHANGES = 50;

/** Differs whenever the job may have new records, or another audit. */
export const resultStamp = ({ state, counts, ended_at, sites, complete }) =>
  JSON.stringify([state, counts.pages, counts.done, counts.dead, ended_at, sites, complete]);

async function lastChanges(name, change, signal) {
  const stream = await readStream(jobPath(name, `/changes${query({ last_round: true, change, limit: MAX_CHANGES })}`), signal);
  if (stream.problems.length > 0) throw new Error(stream.problems.join("; "));
  return stream;
}

async function readItemChanges(name, signal) {
  const all = await lastChanges(name, null, signal);
  if (all.rows.length === 0) {
    const { history } = await request("GET", jobPath(name, "/rounds"));
    return { all, gone: all, isFirst: (history.at(-1)?.round ?? 1) === 1 };
  }
  if (all.more) return { all, gone: await lastChanges(name, "gone", signal) };
  return { all, gone: { rows: all.rows.filter(({ change }) => change === "gone") } };
}

/** Resolves to {rows, isPartial}. `kind` is "items" or "pages". */
export async function readCurrent(name, kind, signal) {
  const { lines, isPartial } = await readLines(jobPath(name, `/current${query({ kind })}`), MAX_BYTES, signal);
  return { rows: lines, isPartial };
}

export const readChanges = (name, kind, signal) =>
  kind === "items" ? readItemChanges(name, signal) : request("GET", jobPath(name, "/pages/changes"));
