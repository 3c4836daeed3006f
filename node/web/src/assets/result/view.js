// A job's Result tab, which follows the job for as long as it is open.

import { h, patch } from "../dom.js";
import { button, notice } from "../run/controls.js";
import { readRules } from "../run/rules.js";
import { card, empty } from "../widgets.js";
import { itemChangeCards, pageChangeCard } from "./changes.js";
import { currentCard } from "./current.js";
import { readChanges, readCurrent, resultStamp } from "./snapshot.js";
import { summary } from "./summary.js";

/** The pause after reading the records of a running job, as a multiple of the time that the reading took. */
const PAUSE_FACTOR = 10;
/** A reading that has failed may have waited long for the cluster, which costs it nothing. */
const MAX_PAUSE_AFTER_ERROR_MS = 5000;
/** The server reads a job's whole output to find its current items, so a larger job is read only on request. */
const MAX_AUTOMATIC_PAGES = 100000;

export async function resultView({ job, locked, follow }) {
  const { name } = job;
  const rules = await readRules(name);
  const kind = rules ? "items" : "pages";
  const current = currentCard(name, kind, rules?.names ?? []);
  const [top, changes] = [h("div.stack"), h("div.stack")];
  const load = button("load", "Read the result", { onClick: readSnapshot });
  const offer = card("Large job", empty("This job is large, so its result is read only when you ask for it.", h("div", load)));
  const view = h("div.stack", top, offer, current.element, changes);
  const closed = new AbortController();
  const reading = { isActive: false, stamp: null, pausedUntil: 0, error: null };
  let [latest, snapshot, isStale] = [job, null, false];
  const isLarge = () => latest.counts.pages > MAX_AUTOMATIC_PAGES;

  function show() {
    patch(top, h("div.stack", summary(latest, { kind, snapshot, locked, isStale }), reading.error && notice("bad", reading.error)));
    offer.hidden = !isLarge() || reading.stamp === resultStamp(latest);
    load.disabled = reading.isActive;
  }

  async function readSnapshot() {
    const [start, wanted] = [Date.now(), resultStamp(latest)];
    reading.isActive = true;
    show();
    try {
      snapshot = await readCurrent(name, kind, closed.signal);
      current.show(snapshot);
      const found = await readChanges(name, kind, closed.signal);
      patch(changes, h("div.stack", kind === "items" ? itemChangeCards(name, found) : pageChangeCard(name, found)));
      Object.assign(reading, { stamp: wanted, error: null });
    } catch (error) {
      reading.error = `the ${kind} cannot be read: ${error.message}`;
    }
    const pause = PAUSE_FACTOR * (Date.now() - start);
    reading.pausedUntil = Date.now() + (reading.error ? Math.min(pause, MAX_PAUSE_AFTER_ERROR_MS) : pause);
    reading.isActive = false;
    show();
  }

  function update(polled, error) {
    [latest, isStale] = [polled, !!error];
    const isPaused = (latest.state === "running" || reading.error) && Date.now() < reading.pausedUntil;
    if (isStale || reading.stamp === resultStamp(latest) || reading.isActive || isPaused || isLarge()) show();
    else readSnapshot();
  }

  addEventListener("hashchange", () => closed.abort(), { once: true });
  follow(update);
  update(job);
  return view;
}
