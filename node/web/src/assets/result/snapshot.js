// Works out what a job has now, and what has changed, from the records of all its rounds.
//
// A snapshot is {rows, isPartial, changes, gone, note}. A change is {record, before}, and `gone` has the last record of each
// deleted item. Both lists start with the newest. `note` says what is left out because the job's output is too large.

import { jobPath, readLines } from "../run/api.js";

/** How much of one response the browser keeps. */
const MAX_BYTES = 32e6;

const byTime = (a, b) => Date.parse(a.fetched_at) - Date.parse(b.fetched_at);
const byVersion = (a, b) => (a.version ?? 0) - (b.version ?? 0) || byTime(a, b);
const newestFirst = (changes) => changes.sort((a, b) => byTime(b.record, a.record));

async function readHistory(name, kind, signal) {
  const { lines, isPartial } = await readLines(jobPath(name, `/${kind}`), MAX_BYTES, signal);
  const { problems = [] } = lines.at(-1)?.end ?? {};
  if (problems.length > 0) throw new Error(problems.join("; "));
  return { records: lines.filter((line) => line.data).map((line) => line.data), isPartial };
}

export async function readItems(name, signal) {
  // In this order, so that an item found between the two requests does not look deleted.
  const history = await readHistory(name, "items", signal);
  const { lines: rows, isPartial } = await readLines(jobPath(name, "/current"), MAX_BYTES, signal);
  // A part of the history would give wrong old values.
  const hasHistory = !history.isPartial && !isPartial;
  const records = (hasHistory ? history.records : rows).filter(({ change }) => change !== "gone");
  const [latest, changes] = [new Map(), []];
  for (const record of records.sort(byVersion)) {
    if (["new", "changed"].includes(record.change)) changes.push({ record, before: latest.get(record.id) });
    latest.set(record.id, record);
  }
  for (const { id } of rows) latest.delete(id);
  const gone = [...latest.values()].sort((a, b) => byTime(b, a));
  const note = !hasHistory && "the history is too large for this page, so old values, earlier changes and gone items are left out";
  return { rows, isPartial, changes: newestFirst(changes), gone, note };
}

export async function readPages(name, signal) {
  const { records, isPartial } = await readHistory(name, "pages", signal);
  const [latest, changes] = [new Map(), []];
  for (const record of records.filter(({ outcome }) => outcome !== "sitemap").sort(byTime)) {
    const { url, status, change } = record;
    const before = latest.get(url);
    if (status >= 200 && status < 300 && !record.error) latest.set(url, record);
    else if (status === 304 && before) latest.set(url, { ...before, fetched_at: record.fetched_at });
    else if (change === "gone" || record.redirect_to) latest.delete(url);
    // A missing page is `gone` at every visit, but only the first of them is a change.
    if (["new", "changed"].includes(change) || (change === "gone" && before)) changes.push({ record, before });
  }
  const note = isPartial && "the history is too large for this page, so no changes are shown; each page's record has its `change`";
  return { rows: [...latest.values()], isPartial, changes: isPartial ? [] : newestFirst(changes), gone: [], note };
}
