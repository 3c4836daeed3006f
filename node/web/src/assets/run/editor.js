// A rule file beside a preview of its items on one URL.

import { h } from "../dom.js";
import { badge, empty, plural, sentence, table } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, field, fill, input, notice, textarea } from "./controls.js";
import { itemTable } from "./items.js";
import { lines } from "./options.js";

const MAX_PREVIEW_ITEMS = 100;
const EXAMPLE = `rules:
  - name: product
    match: {url: /product/}
    fields:
      title: {css: h1}
      price: {css: .price, type: number}`;

function outcome({ metadata, warning }) {
  const items = metadata.items ?? [];
  const cut = items.length > MAX_PREVIEW_ITEMS && `; the first ${MAX_PREVIEW_ITEMS} are shown`;
  if (metadata.error) return notice("warn", `the page answered with ${metadata.error}, so no rule ran`);
  return [
    warning && notice("warn", warning),
    h("p.sub.wrap", `${plural(items.length, "item")} on ${metadata.url}`, cut),
    itemTable(items.slice(0, MAX_PREVIEW_ITEMS), "No rule matches this page, or its selectors find nothing", { isStored: false }),
  ];
}

function readExamples(text) {
  const examples = {};
  for (const line of lines(text)) {
    const [, name, value] = line.match(/^([^=]+?)\s*=\s*(.+)$/) ?? [];
    if (!name) throw new Error("write each example as `name = value`");
    examples[name] = value;
  }
  return examples;
}

/** What a new draft has found on each page that it was tried on. */
const trials = (tried) => h("details.tried", h("summary", `Tried on ${plural(tried.length, "page")}`), tried.map((text) => h("p.sub.wrap", text)));

/** What a repair has done to each broken part of a rule. */
const repairs = (fields) =>
  h("div.repairs", table(fields, [
    ["Field", ({ rule, field: name }) => `${rule}: ${name}`],
    ["Result", ({ repaired }) => (repaired ? badge("good", "repaired") : badge("bad", "not repaired"))],
    ["Reason", ({ reason }) => sentence(reason), "grow.wrap"],
  ], "No selector is broken: the rules still give the published values"));

/**
 * Returns {element, preview, repair}. `defaults()` gives the job's {seed, render, extract}. The textarea is named `rules`.
 * If `job` is given, its rules are never replaced by new ones, which would give every item another id.
 */
export function rulesEditor({ text, locked, defaults, job }) {
  const rules = textarea("rules", { rows: 14, placeholder: EXAMPLE, readonly: !!locked }, text);
  const url = input("preview-url", { inputmode: "url", placeholder: "The first seed" });
  const report = h("div.stack.preview.report");
  const output = h("div.stack.preview", empty("Preview fetches the URL and shows its items. It stores nothing."));
  const examples = textarea("examples", { rows: 2, placeholder: "name = Oak desk\nprice = $19.99" });

  function page() {
    const { seed, render } = defaults();
    if (!url.value.trim() && !seed) throw new Error("enter a URL to preview");
    return { url: url.value.trim() || seed, render };
  }

  async function items() {
    const { extract } = defaults();
    if (!rules.value.trim() && !extract) throw new Error("choose what to extract, or write or draft a rule");
    const source = rules.value.trim() ? { rules: rules.value } : { extract };
    return outcome((await request("POST", "v2/scrape", { ...page(), ...source, formats: ["links"] })).data);
  }

  function adopt({ text: drafted, warning }, details) {
    // Unlike setting the value, this lets Ctrl+Z bring back the old rules.
    rules.focus();
    rules.select();
    if (!document.execCommand("insertText", false, drafted)) rules.value = drafted;
    rules.dispatchEvent(new Event("input", { bubbles: true }));
    fill(report, warning && notice("warn", warning), details);
    return items();
  }

  async function repair(source) {
    const reply = await request("POST", jobPath(job, "/rules/repair"), { text: rules.value, ...source });
    url.value = reply.url;
    return adopt(reply, repairs(reply.fields));
  }

  async function draft() {
    fill(report);
    const given = readExamples(examples.value);
    if (job) return repair(Object.keys(given).length > 0 ? { url: page().url, examples: given } : {});
    const reply = await request("POST", "v1/rules/draft", { ...page(), examples: given });
    return adopt(reply, trials(reply.tried));
  }

  const preview = () => attempt(start, output, items);
  const start = button("preview", "Preview", { locked, onClick: preview });
  const learn = button("draft", job ? "Repair rules" : "Draft rules", { locked, onClick: () => attempt(learn, output, draft) });
  const hint = job && "Without any, the repair looks for the values of the published rows";
  const editor = h(
    "div.grid.two",
    field("Rule file", rules, "YAML. Ctrl+Enter previews it"),
    h(
      "div.stack",
      h("div.row", field("URL to preview", url), start),
      h("div.row", field("Values that you see on that page", examples, hint), learn),
      report,
      output,
    ),
  );
  editor.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || !(event.target === url || event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    preview();
  });
  return { element: editor, preview, repair: (site) => attempt(learn, output, () => repair({ site })) };
}
