// A job's Rules tab.

import { h } from "../dom.js";
import { card, empty } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, notice } from "./controls.js";
import { rulesEditor } from "./editor.js";

/** Unpublished text by job, so that a look at another tab does not lose it. */
export const drafts = new Map();

/** The job's rules, or null if it has none. */
export const readRules = (name) =>
  request("GET", jobPath(name, "/rules")).catch((error) => (error.status === 409 ? null : Promise.reject(error)));

export async function rulesView({ job: { name }, locked }) {
  const [{ seeds, options }, published] = await Promise.all([request("GET", jobPath(name)), readRules(name)]);
  if (!published) return card("Rules", empty("This job has no rules.", h("a", { href: "#/new" }, "Start a job with rules")));
  const defaults = () => ({ seed: seeds[0], render: options?.render });
  const [status, output] = [h("small"), h("div.stack")];
  const publish = button("publish", "Publish", { style: "primary", locked });
  const discard = button("discard", "Discard changes", {
    locked,
    onClick() {
      form.elements.rules.value = published.text;
      compare();
    },
  });
  const form = h(
    "form.body",
    rulesEditor({ text: drafts.get(name) ?? published.text, locked, defaults }),
    output,
    h("div.row", publish, discard),
  );
  function compare() {
    const text = form.elements.rules.value;
    const isEdited = text !== published.text.replaceAll("\r\n", "\n");
    if (isEdited) drafts.set(name, text);
    else drafts.delete(name);
    status.textContent = isEdited ? "Not published" : `Version ${published.version}`;
    discard.hidden = !isEdited;
  }
  form.addEventListener("input", compare);
  form.addEventListener("submit", () =>
    attempt(publish, output, async () => {
      const text = form.elements.rules.value;
      const { version, changed } = await request("PUT", jobPath(name, "/rules"), { text, replaces: published.version });
      Object.assign(published, { version, text });
      compare();
      return notice("good", changed ? "published. The rules apply to pages fetched from now on" : "the job already has these rules");
    }),
  );
  compare();
  return card("Rules", form, status);
}
