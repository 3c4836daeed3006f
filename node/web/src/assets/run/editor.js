// A rule file beside a preview of its items on one URL.

import { h } from "../dom.js";
import { empty, plural } from "../widgets.js";
import { request } from "./api.js";
import { attempt, button, field, input, notice, textarea } from "./controls.js";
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

/** `defaults()` gives the job's {seed, render}. The textarea is named `rules`. */
export function rulesEditor({ text, locked, defaults }) {
  const rules = textarea("rules", { rows: 14, placeholder: EXAMPLE, readonly: !!locked }, text);
  const url = input("preview-url", { inputmode: "url", placeholder: "The first seed" });
  const output = h("div.stack.preview", empty("Preview fetches the URL and shows its items. It stores nothing."));
  const examples = textarea("examples", { rows: 2, placeholder: "name = Oak desk\nprice = 19.99" });
  function page() {
    const { seed, render } = defaults();
    if (!url.value.trim() && !seed) throw new Error("enter a URL to preview");
    return { url: url.value.trim() || seed, render };
  }
  async function items() {
    if (!rules.value.trim()) throw new Error("write a rule first, or draft one");
    return outcome((await request("POST", "v2/scrape", { ...page(), rules: rules.value, formats: ["links"] })).data);
  }
  async function draft() {
    const { text } = await request("POST", "v1/rules/draft", { ...page(), examples: readExamples(examples.value) });
    // Unlike setting the value, this lets Ctrl+Z bring back the old rules.
    rules.focus();
    rules.select();
    if (!document.execCommand("insertText", false, text)) rules.value = text;
    rules.dispatchEvent(new Event("input", { bubbles: true }));
    return items();
  }
  const preview = () => attempt(start, output, items);
  const start = button("preview", "Preview", { locked, onClick: preview });
  const learn = button("draft", "Draft rules", { locked, onClick: () => attempt(learn, output, draft) });
  const editor = h(
    "div.grid.two",
    field("Rule file", rules, "YAML. Ctrl+Enter previews it"),
    h(
      "div.stack",
      h("div.row", field("URL to preview", url), start),
      h("div.row", field("Values that you see on that page", examples), learn),
      output,
    ),
  );
  editor.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || !(event.target === url || event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    preview();
  });
  return editor;
}
