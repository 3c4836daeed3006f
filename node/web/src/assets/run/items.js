// A table of items with a column for each field.

import { h } from "../dom.js";
import { UNKNOWN, badge, clipped, dateTime, table } from "../widgets.js";

const MAX_CELL_CHARS = 300;
const CHANGE_TONES = { new: "good", changed: "info", gone: "bad" };

export const changeBadge = ({ change }) => (change ? badge(CHANGE_TONES[change] ?? "", change) : UNKNOWN);

/** The column that dates an item or a page. */
export const FETCHED = ["Fetched", ({ fetched_at }) => h("time", { title: fetched_at }, dateTime(fetched_at))];

export function fieldText(item, name) {
  const value = Object.hasOwn(item.data, name) ? item.data[name] : null;
  if (value === null) return UNKNOWN;
  return (typeof value === "string" ? value : JSON.stringify(value)).slice(0, MAX_CELL_CHARS);
}

export const itemErrors = (item) =>
  (item.errors ?? []).map(({ field, message }) => (field ? `${field}: ${message}` : message));

/** `more` are further columns. Stored items start with their date, so that a wide table cannot hide it. */
export function itemTable(items, whenEmpty, { isStored = true, more = [] }) {
  const names = [...new Set(items.flatMap((item) => Object.keys(item.data)))];
  const errors = (item) => itemErrors(item).map((text) => h("div.bad.wrap.cell", text));
  return table(items, [
    ...(isStored ? [FETCHED] : []),
    ["Rule", (item) => badge("violet", item.rule)],
    ...names.map((name) => [name, (item) => clipped(fieldText(item, name), "cell")]),
    ...(items.some((item) => item.errors?.length) ? [["Errors", errors]] : []),
    ...more,
  ], whenEmpty);
}
