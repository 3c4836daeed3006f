// A job's Why tab: what happened to one URL.

import { h } from "../dom.js";
import { shortfallTable } from "../result/shortfalls.js";
import { badge, card, sentence } from "../widgets.js";
import { jobPath, query, request } from "./api.js";
import { attempt, button, field, input } from "./controls.js";
import { actionLink, remedy } from "./remedies.js";
import { jobLink } from "./route.js";
import { readRules } from "./rules.js";

const TONES = { fetched: "good", queued: "info", failed: "bad", skipped: "warn" };

function itemFacts(job, url, { current, unpublished, explanation }) {
  const history = h("a", { href: jobLink(job.name, "history", { item: url }) }, "History");
  const next = current > 0 ? history : actionLink(unpublished > 0 ? "sites" : "rules", job, url);
  return h("div.remedy", h("span", sentence(explanation)), next);
}

function answer(page, reply) {
  const { url, state, reason, explanation, duplicate_of, referrers, notes, record, shortfalls, items } = reply;
  const list = (texts) => texts?.length > 0 && texts.map((text) => h("div", text));
  const facts = [
    ["Items", items && itemFacts(page.job, record.url, items)],
    ["Remedy", reply.remedy && remedy({ kind: reason ?? state, url, remedy: reply.remedy, retryable: state === "failed" }, page)],
    ["Canonical URL", duplicate_of],
    ["Found through", list(referrers)],
    ["Notes", list(notes?.map(sentence))],
    ["Record", record && h("a", { href: jobLink(page.job.name, "pages", { q: record.url }) }, "Find it in Pages")],
  ];
  return [
    h("div.inline", badge(TONES[state] ?? "", state.replace("_", " ")), h("strong.wrap", url)),
    h("p.wrap", sentence(explanation)),
    h("dl", facts.filter(([, value]) => value).map(([term, value]) => [h("dt", term), h("dd", value)])),
    state === "fetched" && shortfalls?.length > 0 && shortfallTable(shortfalls, page),
  ];
}

/** A path is on the site of the job's seeds, if that is only one. */
async function fullUrl(name, text) {
  if (!/^\/(?!\/)/.test(text)) return text;
  const { seeds } = await request("GET", jobPath(name));
  const origins = new Set(seeds.map((seed) => URL.parse(seed)?.origin));
  if (origins.size !== 1) throw new Error("enter the whole URL, with its host");
  return `${[...origins][0]}${text}`;
}

export async function whyView({ job, filters, locked, follow }) {
  const hasRules = !!(await readRules(job.name));
  const page = { job, locked };
  follow((latest) => {
    page.job = latest;
  });

  const url = input("url", { required: true, inputmode: "url", value: filters.url, placeholder: "https://example.com/page" });
  const [ask, output] = [button("ask", "Explain", { style: "primary" }), h("div.stack.answer")];
  const form = h("form.body", h("div.row", field("URL", url), ask), output);
  const explain = () =>
    attempt(ask, output, async () => {
      const wanted = await fullUrl(job.name, url.value.trim());
      return answer(page, await request("GET", jobPath(job.name, `/why${query({ url: wanted, items: hasRules })}`)));
    });
  form.addEventListener("submit", explain);
  if (filters.url) explain();
  return card("Why is a page or its item missing?", form);
}
