// The tabs of a job, and the views that hold input. Such a view is built once per visit, and polling leaves it alone.

import { h } from "../dom.js";
import { changesView, historyView } from "../result/history.js";
import { sitesView } from "../result/sites.js";
import { resultView } from "../result/view.js";
import { empty } from "../widgets.js";
import { fill, load } from "./controls.js";
import { createView } from "./create.js";
import { homeView } from "./home.js";
import { itemsView, pagesView } from "./results.js";
import { roundsView } from "./rounds.js";
import { jobLink } from "./route.js";
import { rulesView } from "./rules.js";
import { settingsView } from "./settings.js";
import { whyView } from "./why.js";

const TABS = [
  { id: "", label: "Result", view: resultView },
  { id: "changes", label: "Changes", view: changesView },
  { id: "history", view: historyView },
  { id: "sites", label: "Sites", view: sitesView },
  { id: "activity", label: "Activity" },
  { id: "pages", label: "Pages", view: pagesView },
  { id: "items", label: "Items", view: itemsView },
  { id: "rounds", label: "Rounds", view: roundsView },
  { id: "rules", label: "Rules", view: rulesView },
  { id: "why", label: "Why?", view: whyView },
  { id: "settings", label: "Settings", view: settingsView },
];

const tabOf = (route) => TABS.find(({ id }) => id === route.tab) ?? TABS[0];

export function viewOf(route) {
  if (route.job) return tabOf(route).view;
  return route.isNew ? createView : !route.isCluster && homeView;
}

export function tabs(route) {
  const link = (tab) => h("a", { href: jobLink(route.job, tab.id), "aria-current": tab === tabOf(route) && "page" }, tab.label);
  return h("div.tabs", { role: "navigation", "aria-label": "Job" }, TABS.filter((tab) => tab.label).map(link));
}

/**
 * Fills a new, empty `slot`. `context` is {job, filters, locked, toast, refresh, follow}.
 * A view may give `follow` a function, which gets the job and the error, if any, of each poll.
 */
export function mount(slot, view, context) {
  fill(slot, empty("Loading…"));
  load(slot, () => view(context));
}
