// A job's Why tab: what happened to one URL.

import { h } from "../dom.js";
import { badge, card, sentence } from "../widgets.js";
import { jobPath, query, request } from "./api.js";
import { attempt, button, field, input } from "./controls.js";
import { jobLink } from "./route.js";

const TONES = { fetched: "good", queued: "info", failed: "bad", skipped: "warn" };

function answer(name, { url, state, explanation, remedy, duplicate_of, referrers, notes, record }) {
  const list = (texts) => texts?.length > 0 && texts.map((text) => h("div", text));
  const facts = [
    ["Remedy", remedy && sentence(remedy)],
    ["Canonical URL", duplicate_of],
    ["Found through", list(referrers)],
    ["Notes", list(notes?.map(sentence))],
    ["Record", record && h("a", { href: jobLink(name, "pages", { q: record.url }) }, "Find it in Pages")],
  ];
  return [
    h("div.inline", badge(TONES[state] ?? "", state.replace("_", " ")), h("strong.wrap", url)),
    h("p.wrap", sentence(explanation)),
    h("dl", facts.filter(([, value]) => value).map(([term, value]) => [h("dt", term), h("dd", value)])),
  ];
}

export function whyView({ job: { name }, filters }) {
  const url = input("url", { required: true, inputmode: "url", value: filters.url, placeholder: "https://example.com/page" });
  const [ask, output] = [button("ask", "Explain", { style: "primary" }), h("div.stack.answer")];
  const form = h("form.body", h("div.row", field("URL", url), ask), output);
  const explain = () =>
    attempt(ask, output, async () =>
      answer(name, await request("GET", jobPath(name, `/why${query({ url: url.value.trim() })}`))),
    );
  form.addEventListener("submit", explain);
  if (filters.url) explain();
  return card("Why was this URL not fetched?", form);
}
