// The list of jobs on the home page, which can be searched, filtered and sorted, and from which several can be deleted.

import { h } from "../dom.js";
import { UNKNOWN, badge, card, clipped, count, dateTime, empty, failed, finished, label, percent, plural, progress, table } from "../widgets.js";
import { jobPath, query, request } from "./api.js";
import { errorLink } from "./causes.js";
import { attempt, button, input, openDialog, select } from "./controls.js";

const MAX_ROWS = 100;
const STATE_ORDER = ["failed", "running", "paused", "finished", "cancelled"];
const TONE_ORDER = ["bad", "warn", "info", "plain", "good"];

const newestFirst = (a, b) => (b.created_at ?? "").localeCompare(a.created_at ?? "");
const byRank = (order, read) => (a, b) => order.indexOf(read(a)) - order.indexOf(read(b)) || newestFirst(a, b);
const ORDERS = {
  state: { label: "By state", compare: byRank(STATE_ORDER, (job) => job.state) },
  verdict: { label: "Worst verdict first", compare: byRank(TONE_ORDER, (job) => job.verdict.tone) },
  name: { label: "By name", compare: (a, b) => a.name.localeCompare(b.name) },
  newest: { label: "Newest first", compare: newestFirst },
};

/** `choices` has the values of the controls above the list. `selected` has keys. */
const list = { choices: { "job-search": "", "job-verdict": "", "job-order": "state" }, selected: new Set(), shown: [] };

/** A later job of the same name has another key. */
const keyOf = ({ name, id }) => `${name} ${id}`;

function matching(jobs) {
  const { "job-search": search, "job-verdict": verdict, "job-order": order } = list.choices;
  const words = search.toLowerCase().split(/\s+/);
  function matches(job) {
    const text = [job.name, job.seed, job.status.text, job.verdict.text, job.obstacle, job.cause].join(" ").toLowerCase();
    return (!verdict || job.verdict.text === verdict) && words.every((word) => text.includes(word));
  }
  return jobs.filter(matches).sort(ORDERS[order].compare);
}

/** While the user points at the list, each row keeps its place, even that of a deleted job. */
function inPlace(jobs, found) {
  if (!document.querySelector(".jobs:hover")) return found;
  const latest = new Map(jobs.map((job) => [keyOf(job), job]));
  const kept = list.shown.map((job) => latest.get(keyOf(job)) ?? { ...job, isDeleted: true });
  const keys = new Set(kept.map(keyOf));
  return [...kept, ...found.filter((job) => !keys.has(keyOf(job)))];
}

function dates({ started_at, created_at, ended_at, next_round_at }) {
  const start = started_at ?? created_at;
  const later = next_round_at ? `next ${dateTime(next_round_at)}` : ended_at && `ended ${dateTime(ended_at)}`;
  return [start ? dateTime(start) : UNKNOWN, later && h("div.sub", later)];
}

function rows(jobs, isReadOnly) {
  const found = matching(jobs);
  list.shown = inPlace(jobs, found).slice(0, MAX_ROWS);
  // What cannot be seen is never deleted.
  const keys = list.shown.filter((job) => !job.isDeleted).map(keyOf);
  list.selected = new Set(keys.filter((key) => list.selected.has(key)));

  const box = (key, name, isOn, isLocked) =>
    h("button.check", { role: "checkbox", "data-select": key, "aria-label": `Select ${name}`, "aria-checked": `${isOn}`, disabled: isLocked });
  const own = (job) => box(keyOf(job), job.name, list.selected.has(keyOf(job)), isReadOnly || job.isDeleted);
  const link = (job) => h("a.clip", { href: `#/jobs/${job.name}` }, job.name);
  const dead = (job) => (failed(job) > 0 ? h("a", { href: errorLink(job.name, "any") }, count(failed(job))) : 0);
  const hint = h("a", { href: "#/new" }, "Start a job");
  return h(
    "div.jobs",
    table(list.shown, [
      [box("", "all", list.selected.size === keys.length, isReadOnly), own],
      ["Job", (job) => [link(job), clipped(job.obstacle ?? job.cause ?? job.seed ?? UNKNOWN, "sub")], "grow"],
      ["State", (job) => (job.isDeleted ? badge("", "deleted") : label(job.status))],
      ["Verdict", (job) => label(job.verdict), "wide"],
      ["Started", dates, "wide"],
      ["Progress", (job) => h("div.inline", progress(job), percent(finished(job).share)), "wide"],
      ["Pages", (job) => count(job.counts.pages), "num"],
      ["Dead letters", dead, "num.wide"],
    ], jobs.length > 0 ? "No job matches" : ["No jobs yet.", !isReadOnly && hint], keyOf),
    found.length > MAX_ROWS && h("div.footer", h("small", `The first ${MAX_ROWS} of ${count(found.length)}; search for the others`)),
  );
}

function tools(jobs) {
  const menu = (name, title, choices) => {
    const element = select(name, choices, list.choices[name]);
    element.ariaLabel = title;
    // Options that came and went would change the choice.
    element.dataset.key = choices.map(([value]) => value).join();
    return element;
  };
  const verdicts = [...new Set([...jobs.map((job) => job.verdict.text), list.choices["job-verdict"]])].filter(Boolean).sort();
  const search = { type: "search", placeholder: `Search ${plural(jobs.length, "job")}`, "aria-label": "Search jobs" };
  return h(
    "div.inline.tools",
    h("button.danger", { name: "delete-jobs", hidden: list.selected.size === 0 }, `Delete ${list.selected.size}`),
    input("job-search", { ...search, value: list.choices["job-search"] }),
    menu("job-verdict", "Verdict", [["", "Any verdict"], ...verdicts.map((text) => [text, text])]),
    menu("job-order", "Order", Object.entries(ORDERS).map(([value, order]) => [value, order.label])),
  );
}

export function jobList({ jobs, read_only }) {
  if (!jobs) return card("Jobs", empty("Jobs cannot be listed while the cluster is unavailable."));
  const body = rows(jobs, read_only);
  return card("Jobs", body, jobs.length > 0 && tools(jobs));
}

/** Resolves to whether the job still existed. One that has taken over its name stays. */
export const deleteJob = async ({ name, id }) => (await request("DELETE", jobPath(name, query({ id })))).deleted;

function confirmDeletion({ toast, refresh }) {
  const jobs = list.shown.filter((job) => list.selected.has(keyOf(job)));
  const output = h("div.stack");
  let deleted = 0;
  const onClick = (control) =>
    attempt(control, output, async () => {
      for (const job of jobs) deleted += await deleteJob(job);
      dialog.close();
      list.shown = [];
      if (deleted === jobs.length) toast("good", `${plural(deleted, "job")} deleted`);
      else toast("warn", `${plural(deleted, "job")} deleted; ${count(jobs.length - deleted)} no longer existed`);
      refresh();
    });
  const dialog = openDialog(
    document.body,
    `Delete ${plural(jobs.length, "job")}?`,
    h("p", "Deleting removes these jobs and their results from every node:"),
    h("p.sub.wrap", jobs.map((job) => job.name).join(", ")),
    output,
    h("div.row", button("confirm", "Delete", { style: "danger", onClick })),
  );
  dialog.classList.add("narrow");
}

/** `context` is {update, toast, refresh}. */
export function listenToJobList(context) {
  function choose({ target }) {
    if (!Object.hasOwn(list.choices, target.name) || list.choices[target.name] === target.value) return;
    list.choices[target.name] = target.value;
    list.shown = [];
    context.update();
  }
  document.addEventListener("input", choose);
  document.addEventListener("change", choose);
  document.addEventListener("click", ({ target }) => {
    if (target.name === "delete-jobs") confirmDeletion(context);
    const { select: own } = target.dataset;
    if (own === undefined) return;
    const isOn = target.ariaChecked === "true";
    for (const key of own ? [own] : list.shown.map(keyOf)) {
      if (isOn) list.selected.delete(key);
      else list.selected.add(key);
    }
    context.update();
  });
}
