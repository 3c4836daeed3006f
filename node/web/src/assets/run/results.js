// A job's Pages and Items tabs: filters, the rows read so far, and downloads.

import { h } from "../dom.js";
import { UNKNOWN, badge, bytes, card, clipped, empty, plural, table } from "../widgets.js";
import { jobPath, mayPass, query, readStream } from "./api.js";
import { pageFilter } from "./causes.js";
import { RETRY_MS, button, field, fill, input, notice, select } from "./controls.js";
import { downloadButtons } from "./download.js";
import { FETCHED, changeBadge, itemTable } from "./items.js";
import { openItem, openPage } from "./record.js";
import { jobLink } from "./route.js";
import { readRules } from "./rules.js";

const ROWS_PER_REQUEST = 50;

const opener = (text, open) => button("open", clipped(text), { style: "link", onClick: open });

function pageTable(pages, whenEmpty, open) {
  const tone = (page) => (page.error ? "bad" : page.status >= 300 ? "info" : "good");
  const label = (page) => page.title || page.error || (page.redirect_to ? `Redirect to ${page.redirect_to}` : "Untitled");
  return table(pages, [
    ["Status", (page) => badge(tone(page), page.status ?? "none")],
    ["Page", (page) => [opener(label(page), () => open(page)), clipped(page.url, "sub")], "grow"],
    [...FETCHED, "wide"],
    ["Type", (page) => page.content_type ?? UNKNOWN, "wide"],
    ["Depth", (page) => page.depth, "num.wide"],
    ["Size", (page) => (page.status ? bytes(page.bytes_decoded) : UNKNOWN), "num.wide"],
  ], whenEmpty);
}

/** Reads on from `cursor` until there are enough rows that `accepts` lets through. */
async function readRows(path, { accepts = () => true, filters }, cursor, signal) {
  let batch = { cursor, more: true };
  const rows = [];
  while (batch.more && !batch.problems?.length && rows.length < ROWS_PER_REQUEST) {
    batch = await readStream(path + query({ ...filters, cursor: batch.cursor, limit: ROWS_PER_REQUEST }), signal);
    rows.push(...batch.rows.filter(accepts));
  }
  return { ...batch, rows };
}

/** `plan` turns the form's values into {filters, accepts, hint}. */
export function resultsCard({ job: { name } }, { kind, title, noun, controls, render, plan, hasDownloads = true }) {
  const [failure, messages, list, footer] = [h("div.stack"), h("div.stack"), h("div.results", empty("Loading…")), h("div.footer")];
  const form = h("form.body", { role: "search" }, h("div.row", controls, button("search", "Search")), failure, messages);
  const filters = () => Object.fromEntries([...new FormData(form)].map(([key, value]) => [key, value.trim()]));
  let reading;

  async function load(asked, before = [], cursor = "") {
    reading?.abort();
    reading = new AbortController();
    const { signal } = reading;
    list.ariaBusy = "true";
    fill(failure);
    try {
      const batch = await readRows(jobPath(name, `/${kind}`), plan(asked), cursor, signal);
      if (!signal.aborted) show(asked, [...before, ...batch.rows], batch);
    } catch (error) {
      if (signal.aborted) return;
      fill(messages, notice("bad", error.message));
      if (!cursor) for (const stale of [list, footer]) fill(stale);
      if (mayPass(error)) setTimeout(() => !signal.aborted && list.isConnected && load(asked, before, cursor), RETRY_MS);
    }
    if (!signal.aborted) list.ariaBusy = null;
  }

  function show(asked, rows, { cursor, more, complete = true, problems }) {
    const whenEmpty = Object.values(asked).some(Boolean) ? `No ${noun} matches` : `No ${kind}`;
    const onClick = () => load(asked, rows, cursor);
    const { hint } = plan(asked);
    fill(messages, problems.map((text) => notice("warn", text)), hint && h("p.sub", hint));
    fill(list, render(rows, whenEmpty));
    fill(
      footer,
      h("small", more ? `First ${plural(rows.length, noun)}` : plural(rows.length, noun), !more && !complete && " so far"),
      (more || !complete) && button("more", more ? "More" : "Check for more", { onClick }),
    );
    // A job that has just started has no rows yet, and there is nothing to disturb by looking again.
    const shown = reading;
    if (rows.length === 0 && !complete) setTimeout(() => reading === shown && list.isConnected && onClick(), RETRY_MS);
  }

  function search() {
    history.replaceState(null, "", jobLink(name, kind, filters()));
    load(filters());
  }

  function downloadFilters() {
    const planned = plan(filters());
    if (planned.accepts) throw new Error("a download cannot be limited to this cause; choose another filter");
    return planned.filters;
  }

  form.addEventListener("submit", search);
  form.addEventListener("change", ({ target }) => target.matches("select") && search());
  form.addEventListener("input", ({ target }) => target.name === "q" && !target.value && search());
  load(filters());
  return card(title, [form, list, footer], hasDownloads && downloadButtons(name, kind, downloadFilters, failure));
}

const searchField = (value, placeholder) => field("Search", input("q", { type: "search", value, placeholder }));
export const choices = (names, chosen) => [...new Set([...names, chosen])].filter(Boolean).map((name) => [name, name]);

export function pagesView(context) {
  const { job, filters } = context;
  const codes = choices(Object.keys(job.errors), filters.error).filter(([code]) => !["any", "download"].includes(code));
  const errors = select("error", [["", "All pages"], ["any", "Any error"], ...codes], filters.error);
  const view = resultsCard(context, {
    kind: "pages",
    title: "Pages",
    noun: "page",
    controls: [searchField(filters.q, "URL, title or content"), field("Error", errors)],
    plan({ q, error: cause }) {
      const { error, ...rest } = pageFilter(cause);
      return { filters: { q, error }, ...rest };
    },
    render: (pages, whenEmpty) => pageTable(pages, whenEmpty, (page) => openPage(view, job.name, page)),
  });
  return view;
}

export async function itemsView(context) {
  const { job, filters } = context;
  const rules = await readRules(job.name);
  if (!rules) return card("Items", empty("This job has no rules, so it has no items."));
  const source = (item) => opener(item.url, () => openItem(view, job.name, item));
  const view = resultsCard(context, {
    kind: "items",
    title: "Items",
    noun: "item",
    controls: [
      searchField(filters.q, "URL or any value"),
      field("Rule", select("rule", [["", "All rules"], ...choices(rules.names, filters.rule)], filters.rule)),
      field("Error", select("error", [["", "All items"], ["any", "Any error"]], filters.error)),
    ],
    plan: (filters) => ({ filters, hint: "These are the items of all runs. The Result tab has only the current ones." }),
    render: (items, whenEmpty) => itemTable(items, whenEmpty, { more: [["Change", changeBadge], ["Page", source, "grow.source"]] }),
  });
  return view;
}
