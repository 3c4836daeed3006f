// The form that starts a job.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { create, jobPath, request } from "./api.js";
import { attempt, button, checkbox, field, input, notice, textarea } from "./controls.js";
import { dropDraft, readDraft, readInputs, restoreInputs, saveDraft } from "./drafts.js";
import { rulesEditor } from "./editor.js";
import { exclusionFields, readExclusions } from "./exclusions.js";
import { lines, optionField, readOption } from "./options.js";
import { clearMarks, withFieldErrors } from "./refusals.js";
import { jobLink } from "./route.js";
import { readRules } from "./rules.js";
import { readSchedule, scheduleFields } from "./schedule.js";

const OPTIONS = ["max-pages", "max-pages-per-host", "max-depth", "scope", "delay", "render", "extract"];
const DRAFT = "new";
const NAME_HINT = "Letters, digits, dots, dashes and underscores";

/** The values to start from. `kept` are the options of a cloned job that the form does not show. */
async function template({ from, seed }) {
  if (!from) return { seeds: [seed ?? ""], options: { content: "markdown" }, kept: {}, lost: [] };
  const [{ seeds, options }, rules] = await Promise.all([request("GET", jobPath(from)), readRules(from)]);
  const kept = {};
  const lost = seeds.some((url) => url.includes("REDACTED")) ? ["seeds"] : [];
  for (const [name, value] of Object.entries(options ?? {})) {
    // A copy must not write into the tables of its original.
    if (name === "sink" || JSON.stringify(value).includes("REDACTED")) lost.push(name);
    else if (![...OPTIONS, "schedule", "timezone", "exclude", "rules-text"].includes(name)) kept[name] = value;
  }
  return { name: `${from.slice(0, 59)}-copy`, seeds, options: options ?? {}, rules: rules?.text, kept, lost };
}

function submission(form, kept) {
  const { seeds, markdown, rules } = form.elements;
  const entered = [...OPTIONS.map((name) => [name, readOption(form, name)]), ...Object.entries(readSchedule(form))];
  const options = Object.fromEntries(entered.filter(([, value]) => value !== null));
  options.exclude = readExclusions(form);
  const { content, "main-content": isMain, ...others } = kept;
  if (markdown.checked) Object.assign(options, { content: "markdown", "main-content": content !== "markdown" || !!isMain });
  else if (content !== "markdown") Object.assign(options, { content, "main-content": isMain });
  if (rules.value.trim()) options["rules-text"] = rules.value;
  return { seeds: lines(seeds.value), options: { ...others, ...options } };
}

/** The draft, unless the user has asked for another template. */
function draftFor(filters) {
  const draft = readDraft(DRAFT);
  const isWanted = Object.keys(filters).length === 0 || JSON.stringify(filters) === JSON.stringify(draft?.filters);
  return isWanted ? draft : null;
}

/** Submitting the same job again is no error to the API, but it starts nothing. */
function existing(name) {
  const again = h("a", { href: jobLink(name, "settings") }, "Run it again from its settings");
  return [notice("bad", `nothing was started, because the job \`${name}\` exists already, with the same settings`), again];
}

export async function createView({ locked, refresh, filters }) {
  const draft = draftFor(filters);
  const origin = draft?.filters ?? filters;
  const given = draft?.given ?? (await template(filters));
  const chosen = (name) => readOption(form, name) ?? undefined;
  const defaults = () => ({ seed: lines(form.elements.seeds.value)[0], render: chosen("render"), extract: chosen("extract") });
  const discard = button("discard", "Discard draft", {
    onClick() {
      dropDraft(DRAFT);
      dispatchEvent(new Event("hashchange"));
    },
  });
  const start = button("start", "Start job", { style: "primary", locked });
  const output = h("div.stack");
  const name = input("job", { required: true, pattern: "[A-Za-z0-9][\\w.\\-]*", maxlength: 64, title: NAME_HINT, value: given.name });
  const seeds = textarea("seeds", { required: !given.rules, rows: 3, placeholder: "https://example.com/" }, given.seeds.join("\n"));
  const form = h(
    "form.stack",
    h("h1", "New job"),
    given.lost.length > 0 && notice("warn", `secrets and sinks are not copied, so check these: ${given.lost.join(", ")}`),
    card("Crawl", h(
      "div.body",
      h("div.grid.two", field("Name", name, NAME_HINT), field("Seeds", seeds, "One URL per line")),
      h("div.options", OPTIONS.map((option) => optionField(option, given.options[option]))),
      checkbox("markdown", "Keep each page's main content as Markdown", given.options.content === "markdown"),
      scheduleFields(given.options),
      exclusionFields("Exclude URLs", given.options.exclude),
    )),
    card("Rules", h("div.body", rulesEditor({ text: given.rules, locked, defaults }).element), h("small", "Optional, but cannot be added later")),
    output,
    h("div.row", start, discard),
  );

  restoreInputs(form, draft?.inputs);
  discard.hidden = !draft;
  function keepDraft() {
    saveDraft(DRAFT, { filters: origin, given, inputs: readInputs(form) });
    discard.hidden = false;
  }
  form.addEventListener("input", keepDraft);
  form.addEventListener("change", keepDraft);
  // The browser refuses this attempt itself, and the server's reply to the last one no longer holds.
  form.addEventListener("invalid", () => {
    output.replaceChildren();
    clearMarks(form);
  }, { capture: true });
  form.addEventListener("submit", () =>
    attempt(start, output, async () => {
      const job = name.value;
      if (!(await withFieldErrors(form, create(jobPath(job), submission(form, given.kept))))) return existing(job);
      dropDraft(DRAFT);
      if (form.isConnected) location.hash = jobLink(job);
      refresh();
    }),
  );
  return form;
}
