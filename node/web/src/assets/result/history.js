// A job's Changes tab, which lists them round by round, and the history of one item.

import { chart } from "../chart.js";
import { h } from "../dom.js";
import { jobPath, query, readStream, request } from "../run/api.js";
import { field, input, notice, select } from "../run/controls.js";
import { changeBadge } from "../run/items.js";
import { resultsCard } from "../run/results.js";
import { jobLink } from "../run/route.js";
import { readRules } from "../run/rules.js";
import { badge, card, clipped, dateTime, empty, plural, table } from "../widgets.js";
import { FIRST_ROUND, ROUND, changeTable, itemValues, pageChangeCard } from "./changes.js";

/** The changes of one item that are read. The server keeps at most this many publications. */
const MAX_CHANGES = 4096;
const MAX_CHARTS = 4;
const KINDS = [["", "Any"], ["changed", "Changed"], ["new", "New"], ["gone", "Gone"]];

const amount = new Intl.NumberFormat("en", { maximumFractionDigits: 3 }).format;

export async function changesView(context) {
  const { job, filters } = context;
  if (!(await readRules(job.name))) return pageChangeCard(job.name, await request("GET", jobPath(job.name, "/pages/changes")));

  const { history } = await request("GET", jobPath(job.name, "/rounds"));
  // The oldest round that is kept has nothing to be compared with.
  const rounds = history.slice(1).reverse().map(({ round, published_at }) => [`${round}`, `Round ${round}, ${dateTime(published_at)}`]);
  if (rounds.length === 0) return card("Changes", empty(FIRST_ROUND));
  const held = job.sites.filter(({ state }) => state === "held").map(({ site }) => site);
  const warning = held.length > 0 && notice("warn", `the changes of a held site show on the Sites tab until it is published: ${held.join(", ")}`);
  const list = resultsCard(context, {
    kind: "changes",
    title: "Changes",
    noun: "change",
    hasDownloads: false,
    controls: [
      field("Round", select("round", rounds, filters.round)),
      field("Change", select("change", KINDS, filters.change)),
      field("Field", input("field", { value: filters.field, placeholder: "Any" })),
      field("Site", input("site", { value: filters.site, placeholder: "Any" })),
    ],
    plan: (chosen) => ({ filters: chosen }),
    render: (changes, whenEmpty) => changeTable(job.name, changes, whenEmpty),
  });
  return [warning, list];
}

/** A value holds until its next change, and the last one until `endMs`. */
function steps(changes, name, endMs) {
  const series = [];
  for (const { change, data, published_at } of changes) {
    const at_ms = Date.parse(published_at);
    if (series.length > 0) series.push({ at_ms, value: series.at(-1).value });
    series.push({ at_ms, value: change !== "gone" && typeof data[name] === "number" ? data[name] : null });
  }
  return [...series, { at_ms: Math.max(endMs, series.at(-1).at_ms), value: series.at(-1).value }];
}

/** One for the price, and one for each other number that has changed. */
function charts(changes, endMs) {
  const names = new Set(["price", ...changes.flatMap(({ fields }) => Object.keys(fields))]);
  const numbers = [...names].filter((name) => changes.some(({ data }) => typeof data[name] === "number"));
  return numbers.slice(0, MAX_CHARTS).map((name) => {
    const series = steps(changes, name, endMs);
    const settings = { title: name, key: "value", tone: "accent", format: amount, period: "now", time: dateTime };
    return chart(settings, series, series.at(-1), null);
  });
}

/** `filters.item` is an id, or the URL of a page. */
export async function historyView({ job, filters: { item } }) {
  if (!item) return card("History", empty("Choose an item on the Result tab"));
  const { rows, more, problems } = await readStream(jobPath(job.name, `/changes${query({ item, limit: MAX_CHANGES })}`));
  if (problems.length > 0) throw Object.assign(new Error(problems.join("; ")), { isLost: more });
  if (rows.length === 0) return card("History", empty("This item has no history yet. It begins at the end of a round"));

  // Where older rounds were removed, every item of the oldest one looks new.
  const [oldest] = (await request("GET", jobPath(job.name, "/rounds"))).history;
  const isOldest = (row) => oldest?.round > 1 && row.round === oldest.round && row.change === "new";
  const kind = (row) => (isOldest(row) ? badge("", "oldest kept") : changeBadge(row));

  const { url } = rows.at(-1);
  const isOneItem = !item.includes("://") || new Set(rows.map((row) => row.id)).size === 1;
  const links = h("div.action", clipped(url, "sub"), h("a", { href: jobLink(job.name, "items", { q: url }) }, "Every reading"));
  return [
    more && notice("warn", `only the first ${plural(MAX_CHANGES, "change")} are shown`),
    isOneItem && !more && h("div.grid.two", charts(rows, Date.now())),
    card("History", [
      h("div.body", links),
      table(rows.toReversed(), [ROUND, ["Change", kind], ["Values", itemValues, "grow.source"]]),
    ], h("small", plural(rows.length, "change"))),
  ];
}
