// The last changes of a job's items or pages, and the items that are gone.

import { h } from "../dom.js";
import { notice } from "../run/controls.js";
import { changeBadge, fieldText, itemTable } from "../run/items.js";
import { jobLink } from "../run/route.js";
import { card, clipped, count, dateTime, table } from "../widgets.js";

const MAX_ROWS = 50;

/** Leads to the records of a page from all rounds. */
export const historyLink = (name, kind, { url }) => h("a.clip", { href: jobLink(name, kind, { q: url }), title: url }, url);

/** The changed fields with their old and new values, above the other fields, which tell the reader which item it is. */
function itemValues({ record }) {
  const changed = Object.keys(record.fields);
  const before = { data: Object.fromEntries(changed.map((name) => [name, record.fields[name].old])) };
  const difference = (name) =>
    h("div.wrap", `${name}: `, h("del", fieldText(before, name)), " → ", h("strong", fieldText(record, name)));
  const others = Object.keys(record.data).filter((name) => !changed.includes(name));
  const context = others.map((name) => `${name}: ${fieldText(record, name)}`).join(" · ");
  return [changed.map(difference), clipped(context, changed.length > 0 ? "sub" : "")];
}

const pageTitle = ({ record, before }) => clipped((record.change === "gone" ? before : record).title || "Untitled");
const excess = (rows) => rows.length > MAX_ROWS && h("small", `The latest ${MAX_ROWS} of ${count(rows.length)}`);

export function changeCards(name, kind, { changes, gone, note }) {
  const changeTable = table(changes.slice(0, MAX_ROWS), [
    ["Found", ({ record }) => dateTime(record.fetched_at)],
    ["Change", ({ record }) => changeBadge(record)],
    kind === "items" ? ["Values", itemValues, "grow.source"] : ["Title", pageTitle, "grow.source"],
    ["Previous version", ({ before }) => before && dateTime(before.fetched_at), "wide"],
    ["Page", ({ record }) => h("div.cell", historyLink(name, kind, record)), "source"],
  ], !note && `No new or changed ${kind} since the first run`);
  const page = ["Page", (item) => historyLink(name, kind, item), "grow.source"];
  return [
    card("Last changes", [note && h("div.body", notice("warn", note)), changeTable], excess(changes)),
    gone.length > 0 && card("Gone items", itemTable(gone.slice(0, MAX_ROWS), null, { more: [page] }), excess(gone)),
  ];
}
