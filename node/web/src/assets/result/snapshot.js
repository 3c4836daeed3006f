// Reads what a job has now, and the changes of its items, as the server decides. Those of pages are found in their records.
//
// A snapshot is {rows, isPartial, changes, gone, note}. A change is {record, before}, and `gone` has the last record of each
// deleted item. Both lists start with the newest. `note` says what is left out because the job's output is too large.

import { jobPath, readLines } from "../run/api.js";

/** How much of one response the browser keeps. */
const MAX_BYTES = 32e6;

const byTime = (a, b) => Date.parse(a.fetched_at) - Date.parse(b.fetched_at);

async function readAll(name, path, signal) {
  const { lines, isPartial } = await readLines(jobPath(name, path), MAX_BYTES, signal);
  const { problems = [] } = lines.at(-1)?.end ?? {};
  if (problems.length > 0) throw new Error(problems.join("; "));
  return { records: lines.filter((line) => line.data).map((line) => line.data), isPartial };
}

/** Each change of a page with the version before it. */
function pageChanges(records) {
  const [latest, changes] = [new Map(), []];
  for (const record of records.filter(({ outcome }) => outcome !== "sitemap").sort(byTime)) {
    const { url, status = 200, change, error } = record;
    const before = latest.get(url);
    // A missing page is `gone` at every visit, but only the first of them is a change.
    if (["new", "changed"].includes(change) || (change === "gone" && before)) changes.push({ record, before });
    if (change === "gone") latest.delete(url);
    else if (status < 300 && !error) latest.set(url, record);
  }
  return changes.reverse();
}

async function readPages(name, signal) {
  const history = await readAll(name, "/pages", signal);
  const { lines: rows, isPartial } = await readLines(jobPath(name, "/current?kind=pages"), MAX_BYTES, signal);
  // A part of the history would give wrong old values.
  const hasHistory = !history.isPartial && !isPartial;
  const note = !hasHistory && "the history is too large for this page, so old values, earlier changes and gone pages are left out";
  const records = hasHistory ? history.records : rows;

  // A 304 has a record of its own, without a title.
  const confirmed = new Map(records.filter(({ status }) => status === 304).sort(byTime).map((it) => [it.url, it]));
  const dated = (row) => ({ ...row, fetched_at: [row, confirmed.get(row.url) ?? row].sort(byTime)[1].fetched_at });
  return { rows: rows.map(dated), isPartial, changes: pageChanges(records), gone: [], note };
}

async function readItems(name, signal) {
  let history = await readAll(name, "/changes?without_first=true", signal);
  let note = false;
  if (history.isPartial) {
    history = await readAll(name, "/changes?last_round=true", signal);
    note = `the history is too large for this page, which shows only ${history.isPartial ? "a part of " : ""}the last round`;
  }
  const { lines: rows, isPartial } = await readLines(jobPath(name, "/current"), MAX_BYTES, signal);

  const [changes, gone] = [[], new Map()];
  for (const record of history.records) {
    gone.delete(record.id);
    if (record.change === "gone") gone.set(record.id, record);
    else changes.push({ record, before: record.previous_fetched_at && { fetched_at: record.previous_fetched_at } });
  }
  return { rows, isPartial, changes: changes.reverse(), gone: [...gone.values()].reverse(), note };
}

/** `kind` is "items" or "pages". */
export const readResult = (name, kind, signal) => (kind === "items" ? readItems : readPages)(name, signal);
