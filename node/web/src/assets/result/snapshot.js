// Reads what a job has now, as the server decides, and finds its changes in the records of all its rounds.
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

/** Each change with the version before it. `latest` has the last version of each item or page. */
function findChanges(records) {
  const [latest, changes] = [new Map(), []];
  for (const record of records.filter(({ outcome }) => outcome !== "sitemap").sort(byVersion)) {
    const { id = record.url, status = 200, change, error } = record;
    const before = latest.get(id);
    // A missing page is `gone` at every visit, but only the first of them is a change.
    if (["new", "changed"].includes(change) || (change === "gone" && before)) changes.push({ record, before });
    if (change === "gone") latest.delete(id);
    else if (status < 300 && !error) latest.set(id, record);
  }
  return { latest, changes: newestFirst(changes) };
}

/** `kind` is "items" or "pages". */
export async function readResult(name, kind, signal) {
  // In this order, so that an item found between the two requests does not look deleted.
  const history = await readHistory(name, kind, signal);
  const { lines: rows, isPartial } = await readLines(jobPath(name, `/current?kind=${kind}`), MAX_BYTES, signal);
  // A part of the history would give wrong old values.
  const hasHistory = !history.isPartial && !isPartial;
  const note = !hasHistory && `the history is too large for this page, so old values, earlier changes and gone ${kind} are left out`;
  const records = hasHistory ? history.records : [...rows];

  if (kind === "pages") {
    // A 304 has a record of its own, without a title.
    const confirmed = new Map(records.filter(({ status }) => status === 304).sort(byTime).map((it) => [it.url, it]));
    const dated = (row) => ({ ...row, fetched_at: [row, confirmed.get(row.url) ?? row].sort(byTime)[1].fetched_at });
    return { rows: rows.map(dated), isPartial, changes: findChanges(records).changes, gone: [], note };
  }
  const { latest, changes } = findChanges(records.filter(({ change }) => change !== "gone"));
  for (const { id } of rows) latest.delete(id);
  return { rows, isPartial, changes, gone: [...latest.values()].sort((a, b) => byTime(b, a)), note };
}
