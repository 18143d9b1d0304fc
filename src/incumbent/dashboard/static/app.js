// Routes, and keeps the page in step with the server's event stream.
import { age, capital, clock, h, named, pill, prose, update } from "./dom.js";
import { demo } from "./demo.js";
import { election } from "./election.js";
import { elections } from "./elections.js";
import { focusTrail, restoreFocus } from "./focus.js";
import { host } from "./host.js";
import { hosts } from "./hosts.js";
import { jobs } from "./jobs.js";
import { lock } from "./lock.js";
import { locks } from "./locks.js";
import { ask, post } from "./operations.js";
import { overview } from "./overview.js";
import { title } from "./page.js";
import { semaphore } from "./semaphore.js";
import { semaphores } from "./semaphores.js";
import { voters } from "./voters.js";

const SILENCE_MS_MAX = 5000; // the server sends its status every second
const RETRY_MS = 1000;
const DOCTOR = "Check the engine and the URL with `incumbent doctor`.";
const OUTAGE = "If the candidates can't reach it either, each leader stops when its lease expires, and nobody leads "
  + `until the engine is back. ${DOCTOR}`;
const LISTS = { overview, elections, jobs, locks, semaphores, hosts, voters };
const PAGES = { election: pageOfName, host };
const element = (id) => document.getElementById(id);

let route, stream, status, shown, demoError;
let heardAt = performance.now();
let openedAt = 0;
let lastList = { view: "overview", address: "#/" };
let connected = true;

function readRoute() {
  const [, view, search] = location.hash.match(/^#\/(\w*)(?:\?(.*))?$/) ?? [];
  const isKnown = Object.hasOwn(LISTS, view) || Object.hasOwn(PAGES, view);
  return { view: isKnown ? view : "overview", query: new URLSearchParams(search) };
}

function addressOf({ view, query }) {
  return `#/${view === "overview" ? "" : view}${query?.size ? `?${query}` : ""}`;
}

function pageOfName(data, query, now, state) {
  if (!data.row) {
    const lost = state.waits_until != null ? " It may appear when the engine's wait is over." : "";
    return [title(query.get("name")), h("p.empty", null, `The engine has nothing with this name.${lost}`)];
  }
  if (data.waiters) return semaphore(data, query, now, state);
  return (["lock", "semaphore"].includes(data.row.kind) ? lock : election)(data, query, now, state);
}

// Leads to the list that was open last, with its search and sorting.
function backLink() {
  const { view, address } = history.state?.from ?? lastList;
  return h("a.back", { href: address, "data-key": "back" }, `← ${capital(view)}`);
}

function listen() {
  stream?.close();
  if (document.hidden) return; // browsers allow only six connections to a host
  const asked = route;
  const query = new URLSearchParams(asked.query);
  query.set("view", asked.view);
  openedAt = performance.now();
  stream = new EventSource(new URL(`api/events?${query}`, location.origin + location.pathname));
  stream.onmessage = (event) => {
    const message = JSON.parse(event.data);
    const moved = message.view && shown && (shown.view !== asked.view || shown.query.get("name") !== asked.query.get("name"));
    [status, heardAt, connected] = [message.status, performance.now(), true];
    if (message.view) shown = { ...asked, data: message.view };
    render();
    if (moved) {
      scrollTo(0, 0);
      document.querySelector("h1").focus({ preventScroll: true });
    }
  };
  stream.onerror = () => {
    stream.close();
    connected = false;
    render();
  };
}

function condition() {
  if (!connected || performance.now() - heardAt > SILENCE_MS_MAX) {
    return ["problem", "Disconnected", "The dashboard's server is not responding."];
  }
  if (!status) return ["idle", "Connecting"];
  if (status.state === "unreachable") return ["problem", "Engine unreachable", "The engine is unreachable.", status.error, OUTAGE];
  if (status.state === "refused") return ["problem", "Engine error", "The engine can't be read.", status.error, DOCTOR];
  if (status.state === "loading") return ["warning", "Loading", "Reading the elections…"];
  return ["ok", "Live"];
}

function waitNotice(now) {
  return h("div.notice.problem", null,
    h("strong", null, "The engine has restarted, failed over or lost data."),
    h("span", null, "No new term starts, and no lock is granted, until any lease that it has forgotten has expired. "
      + "Names may be missing here until then."),
    // A screen reader would otherwise read out the alert every second.
    h("span", { "aria-live": "off" }, `That takes about ${age(status.waits_until - now)} more.`));
}

function render() {
  const trail = focusTrail();
  draw();
  restoreFocus(trail);
}

function draw() {
  const [tone, label, headline, details = [], advice] = condition();
  const live = tone === "ok";
  const asOf = status?.as_of;
  const serverNow = status?.now + performance.now() - heardAt;
  // Clocks stop while the data is old, so that no term appears to continue.
  const now = live ? serverNow : asOf ?? status?.now;
  const ownSource = shown?.view === "voters" && label !== "Disconnected";
  update(element("connection"), pill(tone, label));
  update(element("banner"), headline && h(`div.notice.${tone}`, null,
    h("strong", null, headline),
    advice && h("span", null, prose(advice)),
    asOf != null && !ownSource && h("span", null,
      `Below is the last known state, from ${clock(asOf)} (${age(serverNow - asOf)} ago). Leaders may have changed since.`),
    details.map((text) => h("small", null, named(prose(text))))),
    live && status.waits_until != null && waitNotice(serverNow));
  element("view").classList.toggle("stale", !live && !ownSource);
  element("demo").classList.toggle("stale", label === "Disconnected");
  if (!status || !shown) return;
  const tab = (view) => h("a", { href: addressOf({ view }), "aria-current": shown.view === view && "page" }, capital(view));
  update(element("nav"), Object.keys(LISTS).filter((view) => view !== "voters" || status.voters).map(tab));
  update(element("engine"), status.engine);
  update(element("demo"), status.demo && demo(Object.assign(status.demo, { error: demoError })));
  const pace = status.announced ? "The engine reports changes. All elections are also" : "This engine can't report changes, so elections are";
  update(element("view"),
    shown.view in PAGES && backLink(),
    (LISTS[shown.view] ?? PAGES[shown.view])(shown.data, shown.query, now, { ...status, state: live ? "live" : "old" }),
    live && !ownSource && h("p.footnote", { "data-key": "footnote" },
      `${pace} read every ${age(status.sweep_ms)}.`, status.prefix && named(` Only names that start with ${status.prefix} are shown.`), !status.operations && " This dashboard is read-only."));
  document.title = `${live ? "" : `(${label}) `}${document.querySelector("h1").textContent} · incumbent`;
}

function refine(changes) {
  const query = new URLSearchParams(route.query);
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  history.replaceState(history.state, "", addressOf({ view: route.view, query }));
  navigate();
}

function navigate() {
  route = readRoute();
  if (route.view in LISTS) lastList = { view: route.view, address: addressOf(route) };
  else if (!history.state) history.replaceState({ from: lastList }, ""); // survives a reload
  listen();
}

document.addEventListener("click", async (event) => {
  const data = event.target.closest("button")?.dataset ?? {};
  if ("filter" in data) refine({ state: data.filter, offset: "" });
  else if ("offset" in data) refine({ offset: data.offset });
  else if ("sort" in data) refine({ sort: data.sort, offset: "" });
  else if ("span" in data) refine({ span: data.span });
  else if ("action" in data) ask(data);
  else if ("fault" in data && event.detail < 2) { // the second click of a double one would hit the button that undoes the fault
    const result = await post("api/demo", { node: data.node, fault: data.fault });
    demoError = result.ok ? "" : result.text;
    render();
  }
});
document.addEventListener("input", (event) => {
  if (event.target.id === "search") refine({ q: event.target.value, offset: "" });
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input") || element("dialog").open || !element("search")) return;
  event.preventDefault();
  element("search").focus();
});
document.addEventListener("visibilitychange", listen);
addEventListener("hashchange", () => {
  element("dialog").close();
  navigate();
  if (element("search")) element("search").value = route.query.get("q") ?? "";
});
setInterval(() => {
  if (document.hidden) return;
  const silent = performance.now() - Math.max(heardAt, openedAt) > SILENCE_MS_MAX;
  if (silent || !stream || stream.readyState === EventSource.CLOSED) listen();
  render();
}, RETRY_MS);
navigate();
