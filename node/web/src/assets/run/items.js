// A table of items with a column for each field.

import { h } from "../dom.js";
import { UNKNOWN, badge, clipped, table } from "../widgets.js";

const MAX_CELL_CHARS = 300;

function cell(value) {
  if (value === undefined || value === null) return UNKNOWN;
  return clipped((typeof value === "string" ? value : JSON.stringify(value)).slice(0, MAX_CELL_CHARS), "cell");
}

export const itemErrors = (item) =>
  (item.errors ?? []).map(({ field, message }) => (field ? `${field}: ${message}` : message));

/** `more` are further columns. */
export function itemTable(items, whenEmpty, ...more) {
  const names = [...new Set(items.flatMap((item) => Object.keys(item.data)))];
  const value = (item, name) => (Object.hasOwn(item.data, name) ? item.data[name] : null);
  const errors = (item) => itemErrors(item).map((text) => h("div.bad.wrap.cell", text));
  return table(items, [
    ["Rule", (item) => badge("violet", item.rule)],
    ...names.map((name) => [name, (item) => cell(value(item, name))]),
    ...(items.some((item) => item.errors?.length) ? [["Errors", errors]] : []),
    ...more,
  ], whenEmpty);
}
