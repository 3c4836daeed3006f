// The home page, and the cluster's page with its nodes and Raft groups.

import { h } from "./dom.js";
import { jobList } from "./run/jobs.js";
import { UNKNOWN, badge, card, clipped, count, roughDuration, sentence, table } from "./widgets.js";

function totals({ nodes, groups }, jobs) {
  const tile = (title, value) => h("section.card.metric", h("h2", title), h("p", h("strong", value)));
  const share = (all, test) => (all ? `${all.filter(test).length} of ${all.length}` : UNKNOWN);
  return h(
    "div.grid.four",
    tile("Nodes up", share(nodes, (node) => node.up)),
    tile("Groups available", share(groups, (group) => group.available)),
    tile("Jobs running", share(jobs, (job) => job.state === "running")),
    tile("Pages fetched", jobs ? count(jobs.reduce((sum, job) => sum + job.counts.pages, 0)) : UNKNOWN),
  );
}

function nodeTable({ nodes, groups, answered_by }) {
  const name = (node) => [`Node ${node.id}`, node.id === answered_by && h("small", " this node")];
  function health(node) {
    if (!node.up) return badge("bad", `down for ${roughDuration(node.silent_ms)}`);
    return node.cannot_commit ? badge("bad", "cannot commit") : badge("good", "up");
  }
  const led = (node) => groups.filter((group) => group.leader === node.id).map((group) => group.group);
  return table(nodes, [
    ["Node", (node) => [name(node), clipped(node.address, "sub")], "grow"],
    ["Health", health],
    ["Role", (node) => node.role],
    ["Leads groups", (node) => led(node).join(", ") || UNKNOWN, "num.wide"],
  ], "Probing the nodes…");
}

function groupTable({ nodes, groups }) {
  const health = (group) =>
    group.available ? badge("good", "available") : badge("bad", group.quorum ? "no leader" : "no quorum");
  const isUp = (replica) => nodes.some((node) => node.id === replica.node && node.up);
  const voters = (group) => group.replicas.filter((replica) => replica.votes);
  const lag = (group) => (group.leader ? count(Math.max(0, ...group.replicas.map(({ lag }) => lag))) : UNKNOWN);
  const list = (replicas) => replicas.map(({ node }) => node).join(", ");
  const learners = (group) => list(group.replicas.filter((replica) => !replica.votes));
  const members = (group) => [
    list(voters(group)) || UNKNOWN,
    learners(group) !== "" && h("small", ` learner ${learners(group)}`),
  ];
  return table(groups, [
    ["Group", (group) => [group.group, group.group === 0 && h("small", " meta")]],
    ["Health", health],
    ["Leader", (group) => (group.leader ? `Node ${group.leader}` : UNKNOWN)],
    ["Nodes", members, "wide"],
    ["Voters up", (group) => `${voters(group).filter(isUp).length} of ${voters(group).length}`, "num"],
    ["Term", (group) => count(group.term), "num.wide"],
    ["Max lag", lag, "num.wide"],
  ], "Probing the groups…");
}

export function homePage(overview, slot) {
  return [
    h("div.title", h("div", h("h1", "Scrape a page")), !overview.read_only && h("a.button", { href: "#/new" }, "New job")),
    slot,
    jobList(overview),
  ];
}

function noteList(notes) {
  const line = ({ is_warning, text }) => h(is_warning ? "p.banner.warn" : "p", sentence(text));
  return card("Health check", h("div.body", notes.map(line)));
}

export function clusterPage({ health, jobs, notes }) {
  return [
    h("div.title", h("div", h("h1", "Cluster"), h("p.sub", `As seen from node ${health.answered_by}`))),
    totals(health, jobs),
    notes.length > 0 && noteList(notes),
    h("div.grid.two", card("Nodes", nodeTable(health)), card("Raft groups", groupTable(health))),
  ];
}
