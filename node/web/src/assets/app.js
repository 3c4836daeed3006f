// State, polling, sign-in and actions.

import { h, patch } from "./dom.js";
import { jobPage } from "./job.js";
import { clusterPage, homePage } from "./overview.js";
import { TOKEN, credentials, jobPath, request } from "./run/api.js";
import { READ_ONLY } from "./run/controls.js";
import { dropAllDrafts } from "./run/drafts.js";
import { listenToJobList } from "./run/jobs.js";
import { parseRoute } from "./run/route.js";
import { mount, tabs, viewOf } from "./run/views.js";
import { badge, clock, empty, failed, plural, sentence } from "./widgets.js";

const POLL_MS = 2000;
const TIMEOUT_MS = 10000;
const TOAST_MS = 6000;
/** A toast about something that went wrong must not be missed. */
const WARNING_MS = 30_000;

const ui = { pointer: null, busy: false, toast: null, toastTimer: null, route: parseRoute(location.hash), visits: 0, follower: null };

/** Resolves to {data} or to {error, status}. */
async function call(method, path) {
  const headers = credentials();
  try {
    const response = await fetch(`api/${path}`, { method, headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
    const body = await response.json();
    return response.ok ? { data: body } : { error: body.error, status: response.status };
  } catch {
    const cause = overview.state.data?.embedded ? "the crawl has probably ended" : "the node does not answer";
    return { error: `connection lost: ${cause}` };
  }
}

/** Polls one path, and keeps the last good answer through an outage. */
class Feed {
  state = {};
  #generation = 0;
  #timer;

  follow(path) {
    this.path = path;
    this.state = {};
    this.refresh();
  }

  async refresh() {
    const generation = ++this.#generation;
    clearTimeout(this.#timer);
    if (!this.path) return;
    const answer = await call("GET", this.path);
    if (generation !== this.#generation) return;
    if (answer.data) this.state = { ...answer, at: Date.now() };
    else this.state = answer.status < 500 ? answer : { data: this.state.data, at: this.state.at, ...answer };
    if (answer.status !== 401 && !document.hidden) this.#timer = setTimeout(() => this.refresh(), POLL_MS);
    update();
    this.onAnswer?.(this.state);
  }
}

const overview = new Feed();
const job = new Feed();
job.onAnswer = (state) => state.data && ui.follower?.(state.data, state.error);

function selectedJob() {
  const { data } = overview.state;
  return data?.embedded ? data.jobs[0].name : ui.route.job;
}

/** The tone and label of the health badge, and the problem if there is one. */
function health() {
  const { data, error, status } = overview.state;
  if (status < 500 || !(data || error)) return null;
  if (error) return { tone: "bad", label: status ? "unavailable" : "disconnected", problem: error };
  const { ready, summary, nodes } = data.health;
  if (!ready) return { tone: "bad", label: "unavailable", problem: summary };
  if (data.is_degraded) return { tone: "warn", label: "degraded", problem: summary };
  return { tone: "good", label: nodes.length > 0 ? `${plural(nodes.length, "node")} healthy` : "live" };
}

function topBar(name, status) {
  const inCluster = overview.state.data?.embedded === false;
  const warnings = overview.state.data?.notes.filter((note) => note.is_warning).length;
  return h(
    "header.top",
    h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "Home" }), h("span.wide", "Dolomedes")),
    h("nav.clip", inCluster && [h("a", { href: "#/" }, "Jobs"), name && h("span", name)]),
    inCluster && h("a", { href: "#/cluster" }, "Cluster"),
    warnings > 0 && h("a.wide", { href: "#/cluster" }, badge("warn", plural(warnings, "warning"))),
    status && badge(status.tone, status.label),
    status && sessionStorage.getItem(TOKEN) && h("button", { "data-action": "signOut" }, "Sign out"),
  );
}

function banner(page, status) {
  const problem = status?.problem ?? page.error;
  if (!page.data || !problem) return null;
  const age = page.error && ` Showing data from ${clock(page.at)}.`;
  return h(`p.banner.${status?.tone === "bad" ? "bad" : "warn"}`, sentence(problem), age);
}

const dialog = (title, ...content) => h("section.card.dialog", h("h1", title), content);

function signIn() {
  if (!isSecureContext) return dialog("HTTPS required", h("p", "Access tokens are never sent in clear text."));
  const form = h(
    "form",
    h("label", { for: "token" }, "Access token"),
    h("input", { id: "token", type: "password", required: true, autofocus: true, autocomplete: "current-password" }),
    sessionStorage.getItem(TOKEN) && h("p.banner.bad", { role: "alert" }, sentence(overview.state.error)),
    h("button.primary", "Sign in"),
  );
  const help = "The token stays in this tab. To create one, run this with a node's data directory as DIR:";
  return dialog("Sign in", form, h("p.sub", help), h("code", "dolomedes cluster token create --role write --data-dir DIR"));
}

function content(name, { data, error, status }) {
  if (overview.state.status === 401) return signIn();
  if (!data && !error) return empty("Loading…");
  if (status === 404) return dialog("Not found", h("p", sentence(error)), h("a", { href: "#/" }, "Show all jobs"));
  if (!data) return dialog(status < 500 ? "Access refused" : "Unavailable", h("p", sentence(error)));
  const { embedded, read_only } = overview.state.data ?? {};
  // `crawl` has no HTTP API, which the tabs and forms need.
  const hasApi = embedded === false;
  // A job that takes over the name of a deleted one gets views of its own.
  const slot = hasApi && viewOf(ui.route) && h("div.stack", { "data-slot": `visit-${ui.visits}-${name ? data.id : ""}` });
  if (ui.route.isCluster && !name) return clusterPage(data);
  if (!name) return ui.route.isNew ? slot : homePage(data, slot);
  const locked = read_only ? READ_ONLY : ui.busy ? "Working…" : error;
  return jobPage(data, { pointer: ui.pointer, locked, tabs: hasApi && tabs(ui.route), slot });
}

function refresh() {
  overview.refresh();
  job.refresh();
}

function update() {
  const name = selectedJob();
  const path = name && `jobs/${name}`;
  if (job.path !== path) job.follow(path);
  const [page, status] = [(name ? job : overview).state, health()];
  document.title = name ? `${name} · Dolomedes` : "Dolomedes";
  patch(document.getElementById("app"), h(
    "div",
    { id: "app" },
    topBar(name, status),
    h("div.alerts", { role: "alert" }, banner(page, status)),
    h(page.data && page.error ? "main.stale" : "main", content(name, page)),
    h("div.toast", { role: "status" }, ui.toast && h(`p.banner.${ui.toast.tone}`, sentence(ui.toast.text))),
  ));
  const slot = document.querySelector("[data-slot]:empty");
  if (!slot) return;
  const locked = overview.state.data.read_only ? READ_ONLY : null;
  const follow = (follower) => {
    if (slot.isConnected) ui.follower = follower;
  };
  ui.follower = null;
  mount(slot, viewOf(ui.route), { job: job.state.data, filters: ui.route.filters, locked, toast, refresh, follow });
}

function toast(tone, text) {
  clearTimeout(ui.toastTimer);
  ui.toast = { tone, text };
  ui.toastTimer = setTimeout(() => {
    ui.toast = null;
    update();
  }, tone === "good" ? TOAST_MS : WARNING_MS);
  update();
}

async function post(path) {
  const { data, error } = await call("POST", path);
  if (!data) toast("bad", error);
  return data;
}

async function redrive() {
  // Bounded by the count at the click, because requeued URLs can fail again at once.
  const [path, wanted] = [job.path, failed(job.state.data)];
  for (let total = 0; total < wanted; ) {
    const batch = await post(`${path}/redrive`);
    if (!batch) return;
    total += batch.redriven;
    if (total > 0) toast("good", `${plural(total, "URL")} queued again`);
    else toast("warn", "nothing was queued; raise the job's limits first");
    if (batch.redriven === 0) return;
  }
}

async function runAgain() {
  try {
    const { started } = await request("POST", jobPath(selectedJob(), "/refresh"), {});
    toast(started ? "good" : "warn", started ? "a new round has started" : "the last round has not ended yet");
  } catch (error) {
    toast("bad", error.message);
  }
}

function restart() {
  overview.follow("overview");
  job.follow(job.path);
  update();
}

const ACTIONS = {
  pause: () => post(`${job.path}/pause`),
  resume: () => post(`${job.path}/resume`),
  redrive,
  runAgain,
  signOut() {
    dropAllDrafts();
    sessionStorage.removeItem(TOKEN);
    restart();
  },
};

document.addEventListener("click", async ({ target }) => {
  const action = ACTIONS[target.dataset.action];
  if (!action) return;
  ui.busy = true;
  update();
  await action();
  await job.refresh();
  ui.busy = false;
  update();
});
document.addEventListener("submit", (event) => {
  event.preventDefault();
  if (!event.target.elements.token) return;
  sessionStorage.setItem(TOKEN, event.target.elements.token.value.trim());
  restart();
});
document.addEventListener("pointermove", ({ target, clientX }) => {
  const box = target.closest?.(".plot")?.getBoundingClientRect();
  const pointer = box ? (clientX - box.left) / box.width : null;
  if (pointer === ui.pointer) return;
  ui.pointer = pointer;
  update();
});
listenToJobList({ update, toast, refresh });
document.addEventListener("visibilitychange", refresh);
window.addEventListener("hashchange", () => {
  ui.route = parseRoute(location.hash);
  ui.visits += 1;
  update();
});
restart();
