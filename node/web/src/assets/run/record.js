// The dialogs for one page and one item. Content is shown as source text, never rendered.

import { h } from "../dom.js";
import { notice, openDialog } from "./controls.js";
import { itemErrors } from "./items.js";
import { jobLink } from "./route.js";

const block = (title, text) => h("section.stack", { "aria-label": title }, h("h2", title), h("pre", text));
const json = (value) => JSON.stringify(value, null, 2);
const address = (url, href, label) => h("div.wrap", h("p.sub", url), h("a", { href }, label));

export function openPage(parent, job, { content, ...record }) {
  openDialog(
    parent,
    record.title || record.url,
    address(record.url, jobLink(job, "why", { url: record.url }), "How was it found?"),
    record.error && h("p.banner.bad", record.error),
    record.notes.map((note) => notice("warn", note)),
    content ? block("Content", content) : h("p.sub", content === undefined ? "No content was kept." : "It has no content."),
    block("Record", json(record)),
  );
}

export function openItem(parent, job, item) {
  openDialog(
    parent,
    `Item of ${item.rule}`,
    address(item.url, jobLink(job, "pages", { q: item.url }), "Find its page"),
    h("a", { href: jobLink(job, "history", { item: item.id }) }, "History"),
    itemErrors(item).map((text) => h("p.banner.bad", text)),
    block("Record", json(item)),
  );
}
