// The timeline of one election: a lane for each candidate, a bar for each term, and the gaps between.
import { card, clock, duration, h, named, pill, table } from "./dom.js";

const PLANNED = new Set([
  "resigned", "body_ended", "closed", "handed_over", "preempted", "drained", "evicted", "maintenance",
]);
const REASONS = {
  body_ended: "work finished",
  closed: "shut down",
  expired: "lease expired",
  renew_timeout: "renewals timed out",
  loop_stall: "event loop stalled",
  unknown: "not recorded",
};
const STEPS_S = [0.01, 0.05, 0.1, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10800, 21600, 43200];
const TICKS_MAX = 6;
const DAY_MS = 86400000;

const reasonOf = (term) => REASONS[term.reason] ?? term.reason?.replaceAll("_", " ") ?? REASONS.unknown;
const endTone = (term) => (PLANNED.has(term.reason) ? "planned" : (term.reason ?? "unknown") === "unknown" ? "unknown" : "failed");
const momentOf = (history, ms) => (history.relative ? `+${(ms / 1000).toFixed(3)} s` : clock(ms));

// `history` has `terms` (oldest first), `candidates`, `now`, and `vacant` if nobody leads at present.
// With `relative`, times count from the start of a recording. `span` limits the picture to the last so many ms.
export function timeline(history, span) {
  const { terms, now } = history;
  if (!terms.length) return h("p.empty", null, "No terms are recorded.");
  const end = Math.max(now, terms.at(-1).began);
  const start = span ? end - span : Math.min(end - 1, ...terms.map((term) => term.began));
  const x = (ms) => (100 * (Math.min(end, Math.max(start, ms)) - start)) / (end - start);
  const place = (from, to) => `left:${x(from)}%;width:${x(to) - x(from)}%`;
  const endOf = (term) => term.ended ?? end;
  const visible = terms.filter((term) => endOf(term) >= start);
  const lanes = [...new Set([...visible.map((term) => term.candidate), ...history.candidates])];
  lanes.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const ticks = ticksOf(start, end, history.relative);
  const grid = () => ticks.map(([at]) => h("i.gridline", { style: `left:${x(at)}%` }));

  const bar = (term) => {
    const length = (!term.leads && term.estimated ? "≤ " : "") + duration(endOf(term) - term.began);
    const how = term.leads ? "leads now" : `ended: ${reasonOf(term)}`;
    const label = `${term.candidate}, token ${term.token}, from ${momentOf(history, term.began)} for ${length}, ${how}`;
    const state = term.faulty ? "faulty" : term.leads ? "current" : "past";
    const next = visible.find((other) => other.candidate === term.candidate && other.began > term.began);
    return [
      h(`div.bar.${state}`, { style: place(term.began, endOf(term)), title: label, role: "img", "aria-label": label },
        h("span", null, length)),
      !term.leads && h(`i.end.${endTone(term)}`, { style: `left:${x(endOf(term))}%` }),
      !term.leads && h("div.note", { style: place(endOf(term), next?.began ?? end), "aria-hidden": "true" },
        h("span", null, reasonOf(term))),
    ];
  };
  const gap = ([from, to, unknown], index, all) => {
    const label = `No leader for ${unknown ? "an unknown time before" : `${duration(to - from)} from`} ${momentOf(history, from)}`;
    return [
      h(unknown ? "div.bar.gap.unknown" : "div.bar.gap", { style: place(from, to), title: label, role: "img", "aria-label": label }),
      h("div.note", { style: place(to, all[index + 1]?.[0] ?? end), "aria-hidden": "true" },
        h("span", null, unknown ? "unknown" : duration(to - from))),
    ];
  };
  const gaps = visible
    .filter((term) => term !== terms[0] && term.gap !== 0 && term.began > start)
    .map((term) => [term.began - (term.gap ?? 0), term.began, term.gap == null]);
  if (history.vacant && terms.at(-1).ended != null) gaps.push([terms.at(-1).ended, end]);

  const lane = (key, label, content) =>
    h("div.lane", { "data-key": key }, h("div.lane-name", { title: label.textContent }, label), h("div.track", null, grid(), content));
  const key = (mark, text) => h("li", null, h(mark), text);
  return h("div.timeline", null,
    lanes.map((name) => lane(`=${name}`, named(name), visible.filter((term) => term.candidate === name).map(bar))),
    lane("gaps", h("span.muted", null, "No leader"), gaps.map(gap)),
    h("div.lane.axis", { "aria-hidden": "true" }, h("div"), h("div.track", null,
      ticks.map(([at, text]) => h("span", { style: `left:${x(at)}%` }, text)))),
    h("ul.legend", null,
      !history.relative && key("i.swatch.current", "Current term"),
      key("i.swatch.past", "Past term"),
      terms.some((term) => term.faulty) && key("i.swatch.faulty", "Violation"),
      key("i.swatch.gap", "No leader"),
      key("i.end.planned", "Planned end"), key("i.end.failed", "Failure"), key("i.end.unknown", "Not recorded")));
}

function ticksOf(start, end, relative) {
  const least = (end - start) / TICKS_MAX;
  const step = STEPS_S.map((s) => s * 1000).find((ms) => ms >= least) ?? Math.ceil(least / DAY_MS) * DAY_MS;
  const zone = relative ? 0 : new Date(end).getTimezoneOffset() * 60000;
  const margin = (end - start) / 25;
  const ticks = [];
  for (let at = Math.ceil((start + margin - zone) / step) * step + zone; at < end - margin; at += step) {
    const date = new Date(at);
    const time = date.toLocaleTimeString("en-GB");
    if (relative) ticks.push([at, `${+(at / 1000).toFixed(2)} s`]);
    else if (step >= DAY_MS) ticks.push([at, date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })]);
    else if (step >= 1000) ticks.push([at, step >= 60000 ? time.slice(0, 5) : time]);
    else ticks.push([at, `${time.slice(6)}.${String(date.getMilliseconds()).padStart(3, "0")}`]);
  }
  return ticks;
}

export function termTable(history, title = "Terms") {
  if (!history.terms.length) return null;
  const row = (term) => {
    const length = term.leads ? history.now - term.began : term.ended == null ? null : term.ended - term.began;
    const bound = !term.leads && term.estimated ? "up to " : "";
    return [
      `${term.token}/${term.began}`,
      named(term.candidate),
      h("code", null, term.token),
      momentOf(history, term.began),
      length == null ? "unknown" : bound + duration(length),
      term.gap == null ? h("span.muted", null, term === history.terms[0] ? "–" : "unknown") : duration(term.gap),
      term.leads ? pill("ok", "Leading") : [h(`i.end.${endTone(term)}`), reasonOf(term)],
    ];
  };
  const headings = ["Leader", "Token", "Began", "Duration", "Gap before", "Ended"];
  return card(title, null, table(headings, history.terms.map(row).reverse()));
}
