// The form that starts a job.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, field, input, textarea } from "./controls.js";
import { rulesEditor } from "./editor.js";
import { lines, optionField, readOption } from "./options.js";
import { jobLink } from "./route.js";

const OPTIONS = ["max-pages", "max-depth", "scope", "delay", "render"];
const NAME_HINT = "Letters, digits, dots, dashes and underscores";

function submission(form) {
  const { seeds, markdown, rules } = form.elements;
  const options = Object.fromEntries(
    OPTIONS.map((name) => [name, readOption(form, name)]).filter(([, value]) => value !== null),
  );
  if (markdown.checked) Object.assign(options, { content: "markdown", "main-content": true });
  if (rules.value.trim()) options["rules-text"] = rules.value;
  return { seeds: lines(seeds.value), options };
}

export function createView({ locked, refresh }) {
  const defaults = () => ({ seed: lines(form.elements.seeds.value)[0], render: readOption(form, "render") ?? undefined });
  const start = button("start", "Start job", { style: "primary", locked });
  const output = h("div.stack");
  const name = input("job", { required: true, pattern: "[A-Za-z0-9][\\w.\\-]*", maxlength: 64, title: NAME_HINT });
  const seeds = textarea("seeds", { required: true, rows: 3, placeholder: "https://example.com/" });
  const form = h(
    "form.stack",
    h("h1", "New job"),
    card("Crawl", h(
      "div.body",
      h("div.grid.two", field("Name", name, NAME_HINT), field("Seeds", seeds, "One URL per line")),
      h("div.options", OPTIONS.map((option) => optionField(option))),
      h("label.inline", input("markdown", { type: "checkbox", checked: true }), "Keep each page's main content as Markdown"),
    )),
    card("Rules", h("div.body", rulesEditor({ locked, defaults })), h("small", "Optional, but cannot be added later")),
    output,
    h("div.row", start),
  );
  form.addEventListener("submit", () =>
    attempt(start, output, async () => {
      const job = await request("PUT", jobPath(name.value), submission(form));
      if (form.isConnected) location.hash = jobLink(job.name);
      refresh();
    }),
  );
  return form;
}
