// A job's Rules tab.

import { h } from "../dom.js";
import { card, empty } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, fill, notice } from "./controls.js";
import { dropDraft, readDraft, readInputs, restoreInputs, saveDraft } from "./drafts.js";
import { rulesEditor } from "./editor.js";
import { actionButton } from "./remedies.js";
import { jobLink } from "./route.js";

/** The job's rules, or null if it has none. */
export const readRules = (name) =>
  request("GET", jobPath(name, "/rules")).catch((error) => (error.status === 409 ? null : Promise.reject(error)));

const overtaken = (theirs) => [
  notice("bad", "nothing was published, because someone else has published these rules meanwhile. Publish again to replace them with yours"),
  h("pre", theirs.text),
];

/** `filters` may have a `url` to preview, or a site to `repair`. */
export async function rulesView({ job: { name, id }, locked, filters }) {
  let [{ seeds, options }, published] = await Promise.all([request("GET", jobPath(name)), readRules(name)]);
  if (!published) return card("Rules", empty("This job has no rules.", h("a", { href: "#/new" }, "Start a job with rules")));

  const key = `rules ${name} ${id}`;
  const draft = readDraft(key);
  // The version that the text was written against, which may be older than the one that is published now.
  let replaces = draft?.replaces ?? published.version;
  const [status, output] = [h("small"), h("div.stack")];
  const editor = rulesEditor({ text: published.text, locked, job: name, defaults: () => ({ seed: seeds[0], render: options?.render }) });
  const publish = button("publish", "Publish", { style: "primary", locked });
  const discard = button("discard", "Discard changes", {
    locked,
    onClick() {
      form.elements.rules.value = published.text;
      fill(output);
      compare();
    },
  });
  const form = h("form.body", editor.element, output, h("div.row", publish, discard));

  function compare() {
    const { rules, ...others } = readInputs(form);
    const isEdited = rules !== published.text.replaceAll("\r\n", "\n");
    if (!isEdited) replaces = published.version;
    if (isEdited) saveDraft(key, { replaces, inputs: { rules, ...others } });
    else if (Object.values(others).some(Boolean)) saveDraft(key, { inputs: others });
    else dropDraft(key);
    status.textContent = isEdited ? "Not published" : `Version ${published.version}`;
    discard.hidden = !isEdited;
  }

  async function submit() {
    const text = form.elements.rules.value;
    try {
      const { version, changed } = await request("PUT", jobPath(name, "/rules"), { text, replaces });
      published = { version, text };
      compare();
      if (!changed) return notice("good", "the job already has these rules");
      return h("div.action", notice("good", "published. The rules apply to pages fetched from now on"), actionButton("again", locked));
    } catch (error) {
      const latest = error.status === 409 && (await readRules(name));
      if (!latest || latest.version === replaces) throw error;
      [published, replaces] = [latest, latest.version];
      compare();
      return overtaken(latest);
    }
  }

  restoreInputs(form, draft?.inputs);
  restoreInputs(form, filters.url ? { "preview-url": filters.url } : {});
  compare();
  form.addEventListener("input", compare);
  form.addEventListener("submit", () => attempt(publish, output, submit));
  // A reload must not fetch the pages again.
  history.replaceState(null, "", jobLink(name, "rules"));
  if (filters.repair) editor.repair(filters.repair);
  else if (filters.url) editor.preview();
  return card("Rules", form, status);
}
