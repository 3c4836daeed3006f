// A job's Settings tab: edit, cancel and delete.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, fill, notice, openDialog } from "./controls.js";
import { exclusionFields, readExclusions } from "./exclusions.js";
import { optionField, readOption, showOption } from "./options.js";
import { withFieldErrors } from "./refusals.js";
import { createLink } from "./route.js";
import { drafts } from "./rules.js";
import { readSchedule, scheduleFields } from "./schedule.js";

const OPTIONS = ["max-pages", "max-bytes", "delay", "per-host", "concurrency"];

function editCard(job, { locked, refresh }) {
  let options = job.options ?? {};
  const [inputs, output] = [h("fieldset.stack", { disabled: !!locked }), h("div.stack")];
  const save = button("save", "Save", { style: "primary", locked });
  const form = h("form.body", inputs, output, h("div.row", save));
  let shownSchedule;
  function show() {
    fill(
      inputs,
      h("div.options", OPTIONS.map((name) => optionField(name, options[name]))),
      scheduleFields(options),
      exclusionFields("Exclude more URLs"),
      options.exclude?.length > 0 && h("p.sub.wrap", "Excluded:", options.exclude.map((pattern) => [" ", h("code", pattern)])),
    );
    shownSchedule = JSON.stringify(readSchedule(form));
  }
  form.addEventListener("submit", () =>
    attempt(save, output, async () => {
      // Only what was edited, so that another operator's changes stay.
      const edited = OPTIONS.filter((name) => form.elements[name].value.trim() !== showOption(name, options[name]));
      const changes = Object.fromEntries(edited.map((name) => [name, readOption(form, name)]));
      const schedule = readSchedule(form);
      if (JSON.stringify(schedule) !== shownSchedule) Object.assign(changes, schedule);
      const exclude = readExclusions(form);
      if (exclude.length > 0) changes.exclude = exclude;
      if (Object.keys(changes).length === 0) return notice("warn", "nothing was changed");
      ({ options } = await withFieldErrors(form, request("PATCH", jobPath(job.name), { options: changes })));
      show();
      refresh();
      return notice("good", "saved");
    }),
  );
  show();
  return card("Limits and schedule", form);
}

function repeatCard({ name, state }, { locked, refresh }) {
  const output = h("div.stack");
  const onClick = (control) =>
    attempt(control, output, async () => {
      const { started } = await request("POST", jobPath(name, "/refresh"), {});
      refresh();
      return started ? notice("good", "a new round has started") : notice("warn", "the last round has not ended yet");
    });
  const again = button("again", "Run again", { locked: locked ?? (state === "cancelled" && "The job is cancelled"), onClick });
  return card("Repeat", h(
    "div.body",
    h("div.action", h("p", "A new round visits the pages again, and marks what has changed."), again),
    h("div.action", h("p", "A clone is a new job with the same seeds, options and rules."), !locked && h("a", { href: createLink({ from: name }) }, "Clone")),
    output,
  ));
}

function endCard({ name, state }, { locked, toast, refresh }) {
  const body = h("div.body");
  function action(id, label, effect, lock, work) {
    function confirm() {
      const output = h("div.stack");
      const onClick = (control) =>
        attempt(control, output, async () => {
          await work();
          dialog.close();
          refresh();
        });
      const yes = button("confirm", label, { style: "danger", onClick });
      const dialog = openDialog(body, `${label} ${name}?`, h("p", effect), output, h("div.row", yes));
      dialog.classList.add("narrow");
    }
    return h("div.action", h("p", effect), button(id, label, { style: "danger", locked: lock, onClick: confirm }));
  }
  const cancelLock = locked ?? (state === "cancelled" && "The job is cancelled");
  body.append(
    action("cancel", "Cancel job", "Cancelling stops the job for good and keeps its results.", cancelLock, async () => {
      await request("PUT", jobPath(name, "/state"), { state: "cancelled" });
      body.querySelector("[name=cancel]").disabled = true;
      toast("good", `job \`${name}\` is cancelled`);
    }),
    action("delete", "Delete job", "Deleting removes the job and its results from every node.", locked, async () => {
      await request("DELETE", jobPath(name));
      drafts.delete(name);
      location.hash = "#/";
      toast("good", `job \`${name}\` is deleted`);
    }),
  );
  return card("Cancel or delete", body);
}

export async function settingsView(context) {
  const job = await request("GET", jobPath(context.job.name));
  return [editCard(job, context), repeatCard(job, context), endCard(job, context)];
}
