// The form that starts a job.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, field, input, notice, textarea } from "./controls.js";
import { rulesEditor } from "./editor.js";
import { exclusionFields, readExclusions } from "./exclusions.js";
import { lines, optionField, readOption } from "./options.js";
import { withFieldErrors } from "./refusals.js";
import { jobLink } from "./route.js";
import { readRules } from "./rules.js";
import { readSchedule, scheduleFields } from "./schedule.js";

const OPTIONS = ["max-pages", "max-depth", "scope", "delay", "render", "extract"];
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

export async function createView({ locked, refresh, filters }) {
  const given = await template(filters);
  const defaults = () => ({ seed: lines(form.elements.seeds.value)[0], render: readOption(form, "render") ?? undefined });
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
      h("label.inline", input("markdown", { type: "checkbox", checked: given.options.content === "markdown" }), "Keep each page's main content as Markdown"),
      scheduleFields(given.options),
      exclusionFields("Exclude URLs", given.options.exclude),
    )),
    card("Rules", h("div.body", rulesEditor({ text: given.rules, locked, defaults })), h("small", "Optional, but cannot be added later")),
    output,
    h("div.row", start),
  );
  form.addEventListener("submit", () =>
    attempt(start, output, async () => {
      const job = await withFieldErrors(form, request("PUT", jobPath(name.value), submission(form, given.kept)));
      if (form.isConnected) location.hash = jobLink(job.name);
      refresh();
    }),
  );
  return form;
}
