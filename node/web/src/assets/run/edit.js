// The form that changes a job's seeds and options.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, checkbox, field, fill, notice, textarea } from "./controls.js";
import { dropDraft, readDraft, readInputs, restoreInputs, saveDraft } from "./drafts.js";
import { exclusionFields, readExclusions } from "./exclusions.js";
import { lines, optionField, optionLabel, readOption, showOption } from "./options.js";
import { withFieldErrors } from "./refusals.js";
import { readSchedule, scheduleFields } from "./schedule.js";

const OPTIONS = ["max-pages", "max-pages-per-host", "max-bytes", "max-bytes-per-host", "delay", "per-host", "concurrency", "keep"];
const FLAGS = {
  "drop-excluded": "Delete the items of removed seeds and excluded URLs",
  "accept-gone": "Accept missing items, which turns off the checks that protect the table",
};
const SEEDS_HINT = "One URL per line. A change counts from the next round. The site of a removed seed gets no further request";

const without = (list, others) => [...new Set(list).difference(new Set(others))];
const exclusionName = (pattern) => `exclusion ${pattern}`;

function inputs({ seeds, options }) {
  const exclusion = (pattern) => checkbox(exclusionName(pattern), ["Exclude", h("code.wrap", pattern)], true);
  return [
    field("Seeds", textarea("seeds", { rows: Math.min(8, seeds.length + 1) }, seeds.join("\n")), SEEDS_HINT),
    h("div.options", OPTIONS.map((name) => optionField(name, options[name]))),
    scheduleFields(options),
    (options.exclude ?? []).map(exclusion),
    exclusionFields("Exclude more URLs"),
    options["rules-text"] && Object.entries(FLAGS).map(([name, label]) => checkbox(name, label, !!options[name])),
  ];
}

/** What someone else has changed between two readings of a job. */
function theirChanges(before, after) {
  const names = [...new Set(Object.keys({ ...before.options, ...after.options }))];
  const changed = names.filter((name) => JSON.stringify(before.options[name]) !== JSON.stringify(after.options[name]));
  return [
    ...changed.map((name) => `${optionLabel(name)}: ${showOption(name, after.options[name]) || "not set"}`),
    ...without(after.seeds, before.seeds).map((seed) => `New seed: ${seed}`),
    ...without(before.seeds, after.seeds).map((seed) => `Removed seed: ${seed}`),
  ];
}

const definition = ({ seeds, options, revision }) => ({ seeds, options: options ?? {}, revision });

export function editCard(job, { locked, refresh }) {
  const key = `settings ${job.name} ${job.id}`;
  const [fields, output] = [h("fieldset.stack", { disabled: !!locked }), h("div.stack")];
  const save = button("save", "Save", { style: "primary", locked });
  const discard = button("discard", "Discard changes", {
    onClick: (control) => attempt(control, output, async () => show(await readLatest())),
  });
  const form = h("form.body", fields, output, h("div.row", save, discard));
  const readLatest = async () => definition(await request("GET", jobPath(job.name)));
  // The job as the form was filled from it, and the values that this gave.
  let [base, shown, shownSchedule] = [];

  const edits = () => Object.fromEntries(Object.entries(readInputs(form)).filter(([name, value]) => value !== shown[name]));

  function keepDraft() {
    discard.hidden = Object.keys(edits()).length === 0;
    if (discard.hidden) dropDraft(key);
    else saveDraft(key, { base, edits: edits() });
  }

  function show(latest, edited) {
    base = latest;
    fill(fields, inputs(base));
    [shown, shownSchedule] = [readInputs(form), JSON.stringify(readSchedule(form))];
    restoreInputs(form, edited);
    keepDraft();
  }

  function patchBody() {
    const edited = edits();
    const options = Object.fromEntries(OPTIONS.filter((name) => name in edited).map((name) => [name, readOption(form, name)]));
    for (const name of Object.keys(FLAGS).filter((name) => name in edited)) options[name] = edited[name] || null;
    const schedule = readSchedule(form);
    if (JSON.stringify(schedule) !== shownSchedule) Object.assign(options, schedule);
    const exclude = readExclusions(form);
    if (exclude.length > 0) options.exclude = exclude;

    const seeds = lines(form.elements.seeds.value);
    const remove_excludes = (base.options.exclude ?? []).filter((pattern) => exclusionName(pattern) in edited);
    return { options, add_seeds: without(seeds, base.seeds), remove_seeds: without(base.seeds, seeds), remove_excludes };
  }

  /** Puts the user's edits on top of the job as someone else has left it. */
  function rebase(latest, { add_seeds, remove_seeds }) {
    const theirs = theirChanges(base, latest);
    show(latest, { ...edits(), seeds: without([...latest.seeds, ...add_seeds], remove_seeds).join("\n") });
    return [
      notice("bad", "nothing was saved, because someone else has changed this job meanwhile. Save again to apply your changes over theirs"),
      h("ul.theirs", theirs.map((text) => h("li.wrap", text))),
    ];
  }

  async function submit() {
    const body = patchBody();
    if (Object.values(body).every((part) => Object.keys(part).length === 0)) return notice("warn", "nothing was changed");
    try {
      show(definition(await withFieldErrors(form, request("PATCH", jobPath(job.name), { ...body, replaces: base.revision }))));
    } catch (error) {
      const latest = [400, 409].includes(error.status) && (await readLatest());
      if (!latest || latest.revision === base.revision) throw error;
      return rebase(latest, body);
    }
    refresh();
    return notice("good", "saved");
  }

  const draft = readDraft(key);
  show(draft?.base ?? definition(job), draft?.edits);
  form.addEventListener("input", keepDraft);
  form.addEventListener("change", keepDraft);
  form.addEventListener("submit", () => attempt(save, output, submit));
  return card("Seeds, limits and schedule", form);
}
