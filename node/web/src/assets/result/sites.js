// A job's Sites tab: what the last audit has decided for each site, and the review of a held round.

import { h, patch } from "../dom.js";
import { jobPath, query, request } from "../run/api.js";
import { attempt, button, field, input, load, notice } from "../run/controls.js";
import { actionButton } from "../run/remedies.js";
import { jobLink } from "../run/route.js";
import { UNKNOWN, badge, card, clipped, count, dateTime, empty, plural, sentence, table } from "../widgets.js";
import { changeTable, tally } from "./changes.js";
import { shortfallTable } from "./shortfalls.js";
import { resultStamp } from "./snapshot.js";

const MAX_ROWS = 100;
/** The most urgent first. */
const TONES = { held: "bad", incomplete: "warn", accepted: "info", published: "good" };

const stateBadge = ({ state }) => badge(TONES[state] ?? "", state);
const readSites = async (name) => (await request("GET", jobPath(name, "/sites"))).sites;
const siteLink = (name, { site }) => h("a.clip", { href: jobLink(name, "sites", { site }) }, site);

/** `sites` are those of a verdict, which fall short. */
export const siteShortfalls = (name, sites) =>
  table(sites, [
    ["Site", (site) => siteLink(name, site)],
    ["State", stateBadge],
    ["Cause", (site) => sentence(site.cause), "grow.wrap"],
  ]);

function siteTable(name, sites, text) {
  const rank = ({ state }) => Object.keys(TONES).indexOf(state);
  const found = sites.filter(({ site, state }) => `${site} ${state}`.includes(text)).sort((a, b) => rank(a) - rank(b));
  return [
    table(found.slice(0, MAX_ROWS), [
      ["Site", (site) => [siteLink(name, site), clipped(site.findings[0]?.cause, "sub")], "grow"],
      ["State", stateBadge],
      ["Rows", (site) => count(site.rows), "num"],
      ["Published", (site) => dateTime(site.published_at), "wide"],
      ["Held since", (site) => (site.held_since ? dateTime(site.held_since) : UNKNOWN), "wide"],
    ], sites.length > 0 ? "No site matches" : "A job with rules lists its sites here at the end of each round"),
    found.length > MAX_ROWS && h("div.footer", h("small", `The first ${MAX_ROWS} of ${count(found.length)}; search for the others`)),
  ];
}

/** Runs `read` now, and again whenever the job may have had an audit. */
function keepFresh({ job, follow }, output, read) {
  const stampOf = (latest) => (latest.state === "running" && !latest.options.every ? "running" : resultStamp(latest));
  let stamp = stampOf(job);
  load(output, () => read(job));
  follow((latest) => {
    if (stampOf(latest) === stamp) return;
    stamp = stampOf(latest);
    load(output, () => read(latest));
  });
}

function listView(context) {
  const search = input("site-search", { type: "search", placeholder: "Site or state" });
  const [failure, list] = [h("div.stack"), h("div", empty("Loading…"))];
  let sites = [];
  const draw = () => patch(list, h("div", siteTable(context.job.name, sites, search.value.trim().toLowerCase())));
  search.addEventListener("input", draw);
  keepFresh(context, failure, async ({ name }) => {
    sites = await readSites(name);
    draw();
  });
  return card("Sites", [h("div.body", { role: "search" }, field("Search", search), failure), list]);
}

function heldCard({ job: { name }, locked, refresh }, { site }, held) {
  const output = h("div.stack");
  const onClick = (control) =>
    attempt(control, output, async () => {
      // With the round, a later one that nobody has looked at is refused.
      await request("POST", jobPath(name, "/sites/accept"), { sites: [site], round: held.round });
      control.disabled = true;
      refresh();
      return notice("good", "accepted. The job now publishes this round");
    });
  const choices = h(
    "div.body",
    h("div.action", h("p", "If the site has a new design, repair the rules."), !locked && h("a", { href: jobLink(name, "rules", { repair: site }) }, "Repair the rules")),
    h("div.action", h("p", "If the site had an outage, the next good round is published."), actionButton("again", locked)),
    h("div.action", h("p", "If the changes below are right, accept them."), button("accept", "Accept this round", { style: "danger", locked, onClick })),
    output,
  );
  const changes = changeTable(name, held.changes, "It does not differ from the published rows");
  return card("Held round", [choices, changes], h("small", `Round ${held.round}: ${tally(held)}`));
}

function siteView(context) {
  const { filters, locked } = context;
  const view = h("div.stack", empty("Loading…"));
  keepFresh(context, view, async (job) => {
    const site = (await readSites(job.name)).find((it) => it.site === filters.site);
    if (!site) throw new Error(`the job has no site ${filters.site}`);
    const held = site.state === "held" && (await request("GET", jobPath(job.name, `/sites/held${query({ site: site.site })}`)));
    const facts = h("div.body", h("p", `Readers see ${plural(site.rows, "row")}, published on ${dateTime(site.published_at)}.`));
    // The card of a held round has the remedies.
    const findings = site.findings.map((finding) => (held ? { ...finding, remedy: null } : finding));
    const reasons = findings.length > 0 && shortfallTable(findings, !held && { job, locked });
    return [card(site.site, [facts, reasons], stateBadge(site)), held && heldCard(context, site, held)];
  });
  return view;
}

export const sitesView = (context) => (context.filters.site ? siteView : listView)(context);
