// Tables of changes: those of items with their old and new values, and those of pages.

import { h } from "../dom.js";
import { changeBadge, fieldText, itemTable } from "../run/items.js";
import { jobLink } from "../run/route.js";
import { card, clipped, count, dateTime, table } from "../widgets.js";

const MAX_DIFF_CHARS = 2000;
export const FIRST_ROUND = "Changes show from the second round on";

/** Leads to the history of an item, or to the records of a page from all rounds. */
export function historyLink(name, { id, url }) {
  const href = id ? jobLink(name, "history", { item: id }) : jobLink(name, "pages", { q: url });
  return h("a.clip", { href, title: url }, url);
}

/** The changed fields with their old and new values, above the other fields, which tell the reader which item it is. */
export function itemValues(change) {
  const changed = Object.keys(change.fields);
  const before = { data: Object.fromEntries(changed.map((name) => [name, change.fields[name].old])) };
  const difference = (name) =>
    h("div.wrap", `${name}: `, h("del", fieldText(before, name)), " → ", h("strong", fieldText(change, name)));
  const others = Object.keys(change.data).filter((name) => !changed.includes(name) && change.data[name] !== null);
  const context = others.map((name) => `${name}: ${fieldText(change, name)}`).join(" · ");
  return [changed.map(difference), clipped(context, changed.length > 0 ? "sub" : "")];
}

export const ROUND = ["Round", ({ round, published_at }) => [round, h("div.sub.wide", dateTime(published_at))]];

/** The changes of a held round have no round of their own. */
export const changeTable = (name, changes, whenEmpty) =>
  table(changes, [
    ...(changes[0]?.round ? [ROUND] : []),
    ["Change", changeBadge],
    ["Values", itemValues, "grow.source"],
    ["Item", (change) => h("div.cell", historyLink(name, change)), "source"],
  ], whenEmpty);

/** Such as "3 changed, 1 gone", and how many of them `changes` holds. */
export function tally({ counts, changes }) {
  const total = Object.values(counts).reduce((sum, number) => sum + number, 0);
  const parts = Object.entries(counts).map(([kind, number]) => `${count(number)} ${kind}`);
  return parts.join(", ") + (changes.length < total ? `; ${count(changes.length)} are shown` : "");
}

/** `reply` is that of `/pages/changes`. */
export function pageChangeCard(name, reply) {
  const diff = ({ diff: text }) => text && h("details", h("summary", "Difference"), h("pre", text.slice(0, MAX_DIFF_CHARS)));
  const body = table(reply.changes, [
    ["Change", changeBadge],
    ["Page", (change) => [historyLink(name, change), diff(change)], "grow.source"],
  ], reply.round ? `Round ${reply.round} has changed no page` : FIRST_ROUND, (change) => change.url);
  return card("Last changes", body, reply.changes.length > 0 && h("small", `Round ${reply.round}: ${tally(reply)}`));
}

/** `all` and `gone` are the first lines of two streams of the last round's changes. */
export function itemChangeCards(name, { all, gone, isFirst }) {
  const more = (stream, change) =>
    h("a", { href: jobLink(name, "changes", { change }) }, stream.more ? `The first ${stream.rows.length}; show all` : "All rounds");
  const page = ["Item", (item) => historyLink(name, item), "grow.source"];
  return [
    card("Last changes", changeTable(name, all.rows, isFirst ? FIRST_ROUND : "The last round has changed no item"), more(all)),
    gone.rows.length > 0 && card("Gone items", itemTable(gone.rows, null, { more: [page] }), more(gone, "gone")),
  ];
}
