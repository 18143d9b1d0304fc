// Routes, and keeps the page in step with the server's event stream.
import { age, clock, h, named, pill, prose, update } from "./dom.js";
import { election } from "./election.js";
import { ask, post } from "./operations.js";
import { overview } from "./overview.js";
import { demo, voters } from "./systems.js";

const SILENCE_MS_MAX = 5000; // the server sends its status every second
const RETRY_MS = 1000;
const DOCTOR = "Check the engine and the URL with `incumbent doctor`.";
const OUTAGE = "If the candidates can't reach it either, each leader stops when its lease expires, and nobody leads "
  + `until the engine is back. ${DOCTOR}`;
const VIEWS = { overview, election, voters };
const element = (id) => document.getElementById(id);

let route, stream, status, shown, demoError;
let heardAt = performance.now();
let openedAt = 0;
let connected = true;

function readRoute() {
  const [, view, search] = location.hash.match(/^#\/(election|voters)?(?:\?(.*))?$/) ?? [];
  return { view: view ?? "overview", query: new URLSearchParams(search) };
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

function render() {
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
    details.map((text) => h("small", null, named(text)))));
  element("view").classList.toggle("stale", !live && !ownSource);
  element("demo").classList.toggle("stale", label === "Disconnected");
  if (!status || !shown) return;
  const tab = (view, href, text) => h("a", { href, "aria-current": (shown.view === "voters") === (view === "voters") && "page" }, text);
  update(element("nav"), status.voters && [tab("overview", "#/", "Elections"), tab("voters", "#/voters", "Voters")]);
  update(element("engine"), status.engine);
  update(element("demo"), status.demo && demo(Object.assign(status.demo, { error: demoError })));
  const pace = status.announced ? "The engine reports changes. All elections are also" : "This engine can't report changes, so elections are";
  update(element("view"),
    VIEWS[shown.view](shown.data, shown.query, now, { ...status, state: live ? "live" : "old" }),
    live && !ownSource && h("p.footnote", { "data-key": "footnote" },
      `${pace} read every ${age(status.sweep_ms)}.`, !status.operations && " This dashboard is read-only."));
  document.title = `${live ? "" : `(${label}) `}${document.querySelector("h1").textContent} · incumbent`;
}

function refine(changes) {
  const query = new URLSearchParams(route.query);
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  history.replaceState(null, "", `#/${route.view === "overview" ? "" : route.view}?${query}`);
  navigate();
}

function navigate() {
  route = readRoute();
  listen();
}

document.addEventListener("click", async (event) => {
  const data = event.target.closest("button")?.dataset ?? {};
  if ("filter" in data) refine({ state: data.filter, offset: "" });
  else if ("offset" in data) refine({ offset: data.offset });
  else if ("span" in data) refine({ span: data.span });
  else if ("verb" in data) ask(shown.query.get("name"), data.verb, data.candidate);
  else if ("fault" in data) {
    const result = await post("api/demo", { node: data.node, fault: data.fault });
    demoError = result.ok ? "" : result.text;
    render();
  }
});
document.addEventListener("input", (event) => {
  if (event.target.id === "search") refine({ q: event.target.value, offset: "" });
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input") || !element("search")) return;
  event.preventDefault();
  element("search").focus();
});
document.addEventListener("visibilitychange", listen);
addEventListener("hashchange", () => {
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
