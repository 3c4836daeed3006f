// The table of a job's current items or pages, with its search and downloads.

import { h, patch } from "../dom.js";
import { button, field, input, select } from "../run/controls.js";
import { currentDownloads } from "../run/download.js";
import { FETCHED, itemTable } from "../run/items.js";
import { jobLink } from "../run/route.js";
import { card, clipped, count, empty, table } from "../widgets.js";
import { historyLink } from "./changes.js";

const ROWS_PER_STEP = 50;

/** Searches values and not keys, as the server does for a download. */
function contains(value, text) {
  if (value === undefined || value === null) return false;
  if (typeof value === "object") return Object.values(value).some((inner) => contains(inner, text));
  return String(value).toLowerCase().includes(text);
}

function rowTable(name, kind, rows, whenEmpty) {
  const page = [kind === "items" ? "Page and history" : "Page", (row) => historyLink(name, row), "grow.source"];
  if (kind === "items") return itemTable(rows, whenEmpty, { more: [page] });
  return table(rows, [["Title", (row) => clipped(row.title || "Untitled", "cell")], ["Downloaded", FETCHED[1]], page], whenEmpty);
}

/** Returns {element, show}. `show` takes a snapshot, and keeps the search and the scroll position. */
export function currentCard(name, kind, ruleNames) {
  const search = input("filter", { type: "search", placeholder: kind === "items" ? "URL or any value" : "URL, title or content" });
  const rule = select("current-rule", ruleNames.map((value) => [value, value]));
  const ruleField = field("Rule", rule);
  const [failure, list, total] = [h("div.stack"), h("div.current", empty(`The ${kind} have not been read yet.`)), h("small")];
  const more = button("more", "More", { onClick: () => draw(shown + ROWS_PER_STEP) });
  const filters = () => ({ q: search.value.trim(), rule: rule.value });
  let [snapshot, shown] = [null, ROWS_PER_STEP];

  function draw(limit) {
    if (!snapshot) return;
    shown = limit;
    const text = filters().q.toLowerCase();
    const found = snapshot.rows.filter(
      (row) => (row.rule ?? "") === rule.value && contains([row.url, row.data, row.errors, row.title, row.content], text),
    );
    patch(list, h("div.current", rowTable(name, kind, found.slice(0, shown), text ? "Nothing matches" : `No ${kind}`)));
    const caveat = snapshot.isPartial ? ". This table and its search cover only the first part of the job's output." : "";
    total.textContent = `${count(Math.min(shown, found.length))} of ${count(found.length)}${caveat}`;
    more.hidden = found.length <= shown;
  }

  function show(latest) {
    const known = [...rule.options].map((option) => option.value);
    for (const value of new Set(latest.rows.map((row) => row.rule))) {
      if (value && !known.includes(value)) rule.append(h("option", { value }, value));
    }
    // The first rule may only follow links.
    if (!snapshot?.rows.length && latest.rows[0]?.rule) rule.value = latest.rows[0].rule;
    snapshot = latest;
    ruleField.hidden = rule.length < 2;
    draw(shown);
  }

  ruleField.hidden = rule.length < 2;
  more.hidden = true;
  search.addEventListener("input", () => draw(ROWS_PER_STEP));
  rule.addEventListener("change", () => draw(ROWS_PER_STEP));
  const tools = h("div.body", { role: "search" }, h("div.row", field("Search", search), ruleField), failure);
  const downloads = kind === "items" ? currentDownloads(name, filters, failure) : h("a", { href: jobLink(name, kind) }, "Read or download");
  return { element: card(`Current ${kind}`, [tools, list, h("div.footer", total, more)], downloads), show };
}
