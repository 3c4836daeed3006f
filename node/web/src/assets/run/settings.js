// A job's Settings tab: edit, cancel and delete.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { jobPath, request } from "./api.js";
import { attempt, button, notice, openDialog } from "./controls.js";
import { editCard } from "./edit.js";
import { deleteJob } from "./jobs.js";
import { createLink } from "./route.js";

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

function endCard({ name, id, state }, { locked, toast, refresh }) {
  const body = h("div.body");
  function action(control, label, effect, lock, work) {
    function confirm() {
      const output = h("div.stack");
      const onClick = (clicked) =>
        attempt(clicked, output, async () => {
          await work();
          dialog.close();
          refresh();
        });
      const yes = button("confirm", label, { style: "danger", onClick });
      const dialog = openDialog(body, `${label} ${name}?`, h("p", effect), output, h("div.row", yes));
      dialog.classList.add("narrow");
    }
    return h("div.action", h("p", effect), button(control, label, { style: "danger", locked: lock, onClick: confirm }));
  }
  const cancelLock = locked ?? (state === "cancelled" && "The job is cancelled");
  body.append(
    action("cancel", "Cancel job", "Cancelling stops the job for good and keeps its results.", cancelLock, async () => {
      await request("PUT", jobPath(name, "/state"), { state: "cancelled" });
      body.querySelector("[name=cancel]").disabled = true;
      toast("good", `job \`${name}\` is cancelled`);
    }),
    action("delete", "Delete job", "Deleting removes the job and its results from every node.", locked, async () => {
      if (!(await deleteJob({ name, id }))) throw new Error("someone else has deleted this job already");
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
