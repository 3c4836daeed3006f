// A job's Result tab, which follows the job for as long as it is open.

import { h, patch } from "../dom.js";
import { jobPath, request } from "../run/api.js";
import { button, notice } from "../run/controls.js";
import { readRules } from "../run/rules.js";
import { card, empty } from "../widgets.js";
import { changeCards } from "./changes.js";
import { currentCard } from "./current.js";
import { readResult } from "./snapshot.js";
import { summary } from "./summary.js";

const POLL_MS = 2000;
/** The pause after reading the records of a running job, as a multiple of the time that the reading took. */
const PAUSE_FACTOR = 10;
/** The server reads a job's whole output to find its current items, so a larger job is read only on request. */
const MAX_AUTOMATIC_PAGES = 100000;

/** Differs whenever the job may have new records. */
const stamp = ({ state, counts, ended_at }) => JSON.stringify([state, counts.pages, counts.done, counts.dead, ended_at]);

export async function resultView({ job: { name }, refresh }) {
  let [job, rules] = await Promise.all([request("GET", jobPath(name)), readRules(name)]);
  const kind = rules ? "items" : "pages";
  const current = currentCard(name, kind, rules?.names ?? []);
  const [top, changes] = [h("div.stack"), h("div.stack")];
  const load = button("load", "Read the result", { onClick: readSnapshot });
  const offer = card("Large job", empty("This job is large, so its result is read only when you ask for it.", h("div", load)));
  const view = h("div.stack", top, offer, current.element, changes);
  const closed = new AbortController();
  const errors = { job: null, snapshot: null };
  const reading = { isActive: false, stamp: null, pausedUntil: 0 };
  let snapshot = null;
  const isLarge = () => job.counts.pages > MAX_AUTOMATIC_PAGES;

  function show() {
    const error = errors.job ?? errors.snapshot;
    patch(top, h("div.stack", summary(job, kind, snapshot), error && notice("bad", error)));
    offer.hidden = !isLarge() || reading.stamp === stamp(job);
    load.disabled = reading.isActive;
  }

  async function readSnapshot() {
    const [start, wanted] = [Date.now(), stamp(job)];
    reading.isActive = true;
    show();
    try {
      snapshot = await readResult(name, kind, closed.signal);
      current.show(snapshot);
      patch(changes, h("div.stack", changeCards(name, kind, snapshot)));
      reading.stamp = wanted;
      errors.snapshot = null;
    } catch (error) {
      errors.snapshot = `the ${kind} cannot be read: ${error.message}`;
    }
    reading.isActive = false;
    reading.pausedUntil = Date.now() + PAUSE_FACTOR * (Date.now() - start);
    show();
  }

  function update() {
    const isPaused = (job.state === "running" || errors.snapshot) && Date.now() < reading.pausedUntil;
    if (reading.stamp === stamp(job) || reading.isActive || isPaused || isLarge()) show();
    else readSnapshot();
    setTimeout(poll, POLL_MS);
  }

  async function poll() {
    if (!view.isConnected) return closed.abort();
    if (document.hidden) return setTimeout(poll, POLL_MS);
    try {
      const { state } = job;
      job = await request("GET", jobPath(name));
      // The heading polls on its own, and would contradict the verdict until its next turn.
      if (job.state !== state) refresh();
      errors.job = null;
    } catch (error) {
      errors.job = error.message;
    }
    update();
  }

  update();
  return view;
}
