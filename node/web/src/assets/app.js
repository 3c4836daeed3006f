// State, polling, sign-in and actions.

import { h, patch } from "./dom.js";
import { jobPage } from "./job.js";
import { clusterPage, homePage } from "./overview.js";
import { TOKEN, credentials } from "./run/api.js";
import { READ_ONLY } from "./run/controls.js";
import { listenToJobList } from "./run/jobs.js";
import { parseRoute } from "./run/route.js";
import { mount, tabs, viewOf } from "./run/views.js";
import { badge, clock, empty, plural, sentence } from "./widgets.js";

const POLL_MS = 2000;
const TIMEOUT_MS = 10000;
const TOAST_MS = 6000;

const ui = { pointer: null, busy: false, toast: null, toastTimer: null, route: parseRoute(location.hash), visits: 0 };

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
  }
}

const overview = new Feed();
const job = new Feed();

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
  if (nodes.some((node) => !node.up)) return { tone: "warn", label: "degraded", problem: summary };
  return { tone: "good", label: nodes.length > 0 ? `${plural(nodes.length, "node")} healthy` : "live" };
}

function topBar(name, status) {
  const inCluster = overview.state.data?.embedded === false;
  return h(
    "header.top",
    h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "Home" }), h("span.wide", "Dolomedes")),
    h("nav.clip", inCluster && [h("a", { href: "#/" }, "Jobs"), name && h("span", name)]),
    inCluster && h("a", { href: "#/cluster" }, "Cluster"),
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
  const slot = hasApi && viewOf(ui.route) && h("div.stack", { "data-slot": `visit-${ui.visits}` });
  if (ui.route.isCluster && !name) return clusterPage(data);
  if (!name) return ui.route.isNew ? slot : homePage(data, slot, update);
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
  mount(slot, viewOf(ui.route), { job: job.state.data, filters: ui.route.filters, locked, toast, refresh });
}

function toast(tone, text) {
  clearTimeout(ui.toastTimer);
  ui.toast = { tone, text };
  ui.toastTimer = setTimeout(() => {
    ui.toast = null;
    update();
  }, TOAST_MS);
  update();
}

async function post(path) {
  const { data, error } = await call("POST", path);
  if (!data) toast("bad", error);
  return data;
}

async function redrive() {
  // Bounded by the count at the click, because requeued URLs can fail again at once.
  const [path, wanted] = [job.path, job.state.data.counts.dead];
  for (let total = 0; total < wanted; ) {
    const batch = await post(`${path}/redrive`);
    if (!batch) return;
    total += batch.redriven;
    if (total > 0) toast("good", `${plural(total, "URL")} queued again`);
    else toast("warn", "nothing was queued; URLs of a host that has used up its budget stay dead");
    if (batch.redriven === 0) return;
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
  signOut() {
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
