// The server words its remedies as commands. These are the same remedies with the controls of this page.

import { h } from "../dom.js";
import { failed, sentence } from "../widgets.js";
import { createLink, homeLink, jobLink } from "./route.js";

/** The actions of app.js. */
const BUTTONS = { again: ["runAgain", "Run again"], retry: ["redrive", "Retry failed URLs"], resume: ["resume", "Resume"] };

/** Each gives [label, address] for a job's name and the URL in question. */
const LINKS = {
  sites: (name) => ["Review the sites", jobLink(name, "sites")],
  rules: (name, url) => ["Preview the rules", jobLink(name, "rules", { url })],
  settings: (name) => ["Settings", jobLink(name, "settings")],
  why: (name, url) => ["Why?", jobLink(name, "why", { url })],
  fetch: (_, url) => ["Try the URL", homeLink({ url })],
  clone: (name) => ["Clone the job", createLink({ from: name })],
};

/** Each is [pattern for the kind of a shortfall or for the reason in an answer of Why, text, actions]. The first match counts. */
const REMEDIES = [
  [/^(values_implausible|gone_held)$/, "look at the held round, and then accept it or repair the rules", ["sites"]],
  [/^field_empty$/, "repair the rules if the site has a new design, or give an optional field 0 in `expect.filled`", ["sites", "rules"]],
  [/^item_count$/, "check the rule on a page that has an item, or set its `expect.items`", ["rules"]],
  [/^(rule_failed|field_failed)$/, "check the rule on this page", ["rules", "again"]],
  [/^listing_broken$/, "wait for the site, or check the rule on this page", ["rules", "again"]],
  [/^(pagination_ignored|key_shared|listing_unstable)$/, null, ["rules"]],
  [/^gone_unconfirmed$/, "wait until that page works again, or accept missing items in the settings", ["again", "settings"]],
  [/^items_disallowed$/, "ask the site's owner for access, or accept missing items in the settings", ["settings"]],
  [/^items_excluded$/, "to remove those rows, choose that in the settings and run again", ["settings"]],
  [/^(budget|host_budget|budget_reached|budget_outgrown)$/, "raise the limit to get the rest", ["settings"]],
  [/^(rules_outdated|added_later|records_lost)$/, "run another round, which reads every page again", ["again"]],
  [/^(status_429|challenge|host_blocked)$/, "raise the delay, or ask the site's owner for access", ["settings"]],
  [/^status_40[13]$/, "exclude the URL, or submit the job with a login", ["settings"]],
  [/^status_(404|410)$/, "correct the seed or the link, or run again once the page is back", ["settings", "again"]],
  [/^status_5|^host_unreachable$/, "wait until the site works again", ["fetch"]],
  [/^status_|^redirect_|timeout$|^(extraction|render_incomplete)$/, "look at what the site answers", ["fetch"]],
  [/^(nothing_reached|pages_unread)$/, "ask what has happened to a seed or a page", ["why"]],
  [/^script_shells$/, "start a copy of the job that runs JavaScript", ["clone"]],
  [/^(moved_seeds|links_dropped|unlinked|not_linked)$/, "add the missing URL as a seed", ["settings"]],
  [/^exclude$/, "remove that exclusion, and run again", ["settings"]],
  [/^(scope|depth)$/, "add it as a seed, or start a copy of the job that goes further", ["settings", "clone"]],
  [/^paused$/, "resume the job", ["resume"]],
];

/** `locked` is the reason why it is disabled, if it is. */
export function actionButton(name, locked) {
  const [action, label] = BUTTONS[name];
  return h("button", { type: "button", "data-action": action, disabled: !!locked, title: locked }, label);
}

export function actionLink(name, job, url) {
  const [label, href] = LINKS[name](job.name, url);
  return h("a", { href }, label);
}

/** `page` is {job, locked}. Without it, as in the dashboard of `crawl`, the remedy stays a command. */
export function remedy({ kind, url, remedy: command, retryable }, page) {
  if (!page) return command && h("div", sentence(command));
  const [, text, known = []] = REMEDIES.find(([pattern]) => pattern.test(kind)) ?? [];
  const { job, locked } = page;
  const names = [...known, retryable && failed(job) > 0 && "retry"].filter(Boolean);
  const isPossible = (name) => (name in BUTTONS ? job.state !== "cancelled" : url || name !== "fetch");
  const control = (name) => (name in BUTTONS ? actionButton(name, locked) : actionLink(name, job, url));
  return (text ?? command) && h("div.remedy", h("span", sentence(text ?? command)), names.filter(isPossible).map(control));
}
