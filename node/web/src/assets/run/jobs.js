// The list of jobs on the home page, which can be searched, and from which several can be deleted.

import { h } from "../dom.js";
import { UNKNOWN, badge, card, clipped, count, dateTime, empty, finished, percent, plural, progress, stateBadge, table } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { errorLink } from "./causes.js";
import { attempt, button, input, openDialog } from "./controls.js";

const STATE_ORDER = ["failed", "running", "paused", "finished", "cancelled"];
const MAX_ROWS = 100;
const TIMES_MS = 4000;

const list = { search: "", selected: new Set(), shown: [], times: new Map(), verdicts: new Map(), readAt: 0 };

/** A verdict stands until the job does something. */
const stamp = ({ name, counts }) => JSON.stringify([counts.done, counts.dead, list.times.get(name)?.ended_at]);

/** Reads what the overview lacks. A failure leaves the cells empty, and the overview reports it. */
async function readDetails(update) {
  if (Date.now() < list.readAt + TIMES_MS) return;
  list.readAt = Number.POSITIVE_INFINITY;
  try {
    const { jobs } = await request("GET", "v1/jobs");
    list.times = new Map(jobs.map((job) => [job.name, job]));
    list.verdicts = new Map([...list.verdicts].filter(([name]) => list.times.has(name)));
    for (const job of list.shown) {
      if (job.state !== "finished" || list.verdicts.get(job.name)?.stamp === stamp(job)) continue;
      const { complete } = await request("GET", jobPath(job.name));
      if (complete !== null) list.verdicts.set(job.name, { complete, stamp: stamp(job) });
    }
  } catch {
    list.times.clear();
  }
  list.readAt = Date.now();
  update();
}

function verdict(job) {
  const known = list.verdicts.get(job.name);
  if (job.state !== "finished" || known?.stamp !== stamp(job)) return UNKNOWN;
  return known.complete ? badge("good", "complete") : badge("warn", "incomplete");
}

function dates({ name }) {
  const { started_at, created_at, ended_at, next_round_at } = list.times.get(name) ?? {};
  const start = started_at ?? created_at;
  const later = next_round_at ? `next ${dateTime(next_round_at)}` : ended_at && `ended ${dateTime(ended_at)}`;
  return [start ? dateTime(start) : UNKNOWN, later && h("div.sub", later)];
}

function rows(jobs, isReadOnly) {
  const words = list.search.toLowerCase().split(/\s+/);
  const found = jobs.filter((job) => words.every((word) => `${job.name} ${job.seed} ${job.state}`.toLowerCase().includes(word)));
  const created = (job) => list.times.get(job.name)?.created_at ?? "";
  found.sort((a, b) => STATE_ORDER.indexOf(a.state) - STATE_ORDER.indexOf(b.state) || created(b).localeCompare(created(a)));
  list.shown = found.slice(0, MAX_ROWS);
  // What cannot be seen is never deleted.
  list.selected = new Set(list.shown.map(({ name }) => name).filter((name) => list.selected.has(name)));
  const box = (name, label, isOn) =>
    h("button.check", { role: "checkbox", "data-select": name, "aria-label": label, "aria-checked": `${isOn}`, disabled: isReadOnly });
  const link = (job) => h("a.clip", { href: `#/jobs/${job.name}` }, job.name);
  const dead = ({ name, counts }) => (counts.dead ? h("a", { href: errorLink(name, "any") }, count(counts.dead)) : 0);
  const hint = h("a", { href: "#/new" }, "Start a job");
  return [
    table(list.shown, [
      [box("", "Select all", list.selected.size === list.shown.length), ({ name }) => box(name, `Select ${name}`, list.selected.has(name))],
      ["Job", (job) => [link(job), clipped(job.problems[0]?.text ?? job.seed, "sub")], "grow"],
      ["State", stateBadge],
      ["Result", verdict, "wide"],
      ["Started", dates, "wide"],
      ["Progress", (job) => h("div.inline", progress(job), percent(finished(job).share)), "wide"],
      ["Pages", (job) => count(job.counts.pages), "num"],
      ["Dead letters", dead, "num.wide"],
    ], jobs.length > 0 ? "No job matches" : ["No jobs yet.", !isReadOnly && hint]),
    found.length > MAX_ROWS && h("div.footer", h("small", `The first ${MAX_ROWS} of ${count(found.length)}; search for the others`)),
  ];
}

export function jobList({ jobs, read_only }, update) {
  if (!jobs) return card("Jobs", empty("Jobs cannot be listed while the cluster is unavailable."));
  const body = rows(jobs, read_only);
  if (jobs.length > 0) readDetails(update);
  const tools = h(
    "div.inline",
    input("job-search", { type: "search", placeholder: `Search ${plural(jobs.length, "job")}`, "aria-label": "Search jobs", value: list.search }),
    list.selected.size > 0 && h("button.danger", { name: "delete-jobs" }, `Delete ${list.selected.size}`),
  );
  return card("Jobs", body, jobs.length > 0 && tools);
}

function confirmDeletion({ toast, refresh }) {
  const names = [...list.selected];
  const output = h("div.stack");
  const onClick = (control) =>
    attempt(control, output, async () => {
      for (const name of names) await request("DELETE", jobPath(name));
      dialog.close();
      toast("good", `${plural(names.length, "job")} deleted`);
      refresh();
    });
  const dialog = openDialog(
    document.body,
    `Delete ${plural(names.length, "job")}?`,
    h("p", "Deleting removes these jobs and their results from every node:"),
    h("p.sub.wrap", names.join(", ")),
    output,
    h("div.row", button("confirm", "Delete", { style: "danger", onClick })),
  );
  dialog.classList.add("narrow");
}

/** `context` is {update, toast, refresh}. */
export function listenToJobList(context) {
  document.addEventListener("input", ({ target }) => {
    if (target.name !== "job-search") return;
    list.search = target.value;
    context.update();
  });
  document.addEventListener("click", ({ target }) => {
    if (target.name === "delete-jobs") confirmDeletion(context);
    const { select } = target.dataset;
    if (select === undefined) return;
    const isOn = target.ariaChecked === "true";
    for (const name of select ? [select] : list.shown.map((job) => job.name)) {
      if (isOn) list.selected.delete(name);
      else list.selected.add(name);
    }
    context.update();
  });
}
