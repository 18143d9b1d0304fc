// What the pages of an election, a lock, a semaphore and a host share.
import { card, clock, h, named, pill, prose, table } from "./dom.js";
import { kind, remedy } from "./list.js";
import { timeline } from "./timeline.js";

const SPANS = [["1 min", 60e3], ["15 min", 900e3], ["1 h", 3600e3], ["1 d", 86400e3], ["All", 0]];

export function title(name, row, ...buttons) {
  return [
    h("div.title", { "data-key": "title" }, h("h1", { tabindex: -1 }, named(name)),
      row && pill(row.state, row.label), row?.kind && kind(row), h("div.buttons", null, buttons)),
    row?.reason && h(`div.notice.${row.state}`, { "data-key": "problem" }, h("strong.name", null, prose(row.reason)), remedy(row)),
  ];
}

export function facts(values) {
  return h("dl.facts", { "data-key": "facts" },
    Object.entries(values).map(([label, value]) => h("div", null, h("dt", null, label), h("dd", null, value || "–"))));
}

// Opens the dialog `action` of operations.js. A button with the same `key` keeps the focus when its label changes.
export function button(status, action, label, { election, candidate, token, key = label }) {
  return status.operations && h("button", {
    "data-action": action, "data-election": election, "data-candidate": candidate, "data-token": token, "data-key": key,
    disabled: status.state !== "live", "aria-label": candidate != null && `${label}: ${candidate}`,
  }, label);
}

export function pauseButton(status, data, suffix = "") {
  const request = { election: data.row.name, key: "pause" };
  return data.paused ? button(status, `resume${suffix}`, "Resume", request) : button(status, `pause${suffix}`, "Pause", request);
}

// Returns what timeline.js draws.
export function historyOf(data, now, words) {
  const { row, terms, candidates } = data;
  const stuck = Boolean(candidates[0]?.ended) && terms.at(-1)?.token === data.token;
  const vacant = !candidates[0]?.leads;
  return { terms, lanes: candidates.map((one) => one.lane), vacant, stuck, silent: row.code === "silent", words, now };
}

export function timelineCard(history, query) {
  const span = Number(query.get("span")) || 0;
  const spans = h("div.segments", { role: "group", "aria-label": "Time range" }, SPANS.map(([label, ms]) =>
    h("button", { "data-span": ms, "aria-pressed": String(ms === span) }, label)));
  return history.terms.length > 0 && card("Timeline", spans, timeline(history, span));
}

export function whyCard(data) {
  const item = (text) => h("li.name", null, prose(text, data.row.command));
  return data.why.length > 0 && card("Why", null, h("ul.why", null, data.why.map(item)));
}

export function changesCard(data) {
  const row = (one) => [null, clock(one.at), named(one.user), named(one.what), named(one.reason), named(prose(one.result))];
  return data.operations.length > 0
    && card("Changes from this dashboard", null, table(["Time", "User", "Change", "Reason", "Result"], data.operations.map(row)));
}

export function member(one, pills, buttons) {
  return h("li", { "data-key": one.key },
    h("div.who", null, named(one.name), pills, one.drained && pill("warning", "Drained"),
      one.facts.length > 0 && h("small.muted.name", null, one.facts.join(" · "))),
    h("div.buttons", null, buttons));
}

// The names that are drained, but not in the queue.
export const absent = (data) => data.absent.map((name) => ({ key: `=${name}`, name, drained: true, drained_as: name, facts: ["not running"] }));

export function undrainButton(status, election, one) {
  const label = one.drained_as === one.name ? "Undrain" : "Undrain host";
  return one.drained_as != null && button(status, "undrain", label, { election, candidate: one.drained_as, key: "drain" });
}
