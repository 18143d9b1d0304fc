// The timeline of one election: a lane for each host, a bar for each term, and the gaps between.
import { capital, card, clock, h, named, pill, plural, range, table, zoneAt } from "./dom.js";

const REASONS = {
  body_ended: "work ended",
  closed: "shut down",
  expired: "lease expired",
  renew_timeout: "renewals timed out",
  loop_stall: "event loop stalled",
  session_gone: "session lost",
  stuck: "stopped making progress",
  unknown: "disappeared",
};
const STEPS_S = [0.01, 0.05, 0.1, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10800, 21600, 43200];
const TICKS_MAX = 6;
const LANES_MAX = 8;
const LABEL_PERCENT = 14; // a gap that is at least this wide has its label inside
const DAY_MS = 86400000;

const reasonOf = (term) => (term.error ? `failed: ${term.error}` : REASONS[term.reason] ?? term.reason?.replaceAll("_", " ") ?? "not recorded");
const momentOf = (history, ms) => (history.relative ? `+${(ms / 1000).toFixed(3)} s` : clock(ms));
const latestEnd = (term, now) => term.ended ?? now;
const earliestEnd = (term, now) => term.ended_after ?? latestEnd(term, now);
const lengthOf = (term, now) => range(earliestEnd(term, now) - term.began, latestEnd(term, now) - term.began);

// The time without a leader before a term, as [least, most].
const gapBefore = (term) => (term.gap == null ? term.gap_max == null ? null : [0, term.gap_max] : [term.gap, term.gap]);

// `history` has `terms` (oldest first), `lanes` for the candidates, `now`, and `vacant` if nobody leads at present.
// `stuck` means that the last term's work still runs, `silent` that its renewals have stopped. `idle` names a normal gap.
// With `relative`, times count from the start of a recording. `span` limits the picture to the last so many ms.
export function timeline(history, span) {
  const { terms, now } = history;
  if (!terms.length) return h("p.empty", null, "No terms are recorded.");
  const last = terms.at(-1);
  const end = Math.max(now, last.began);
  const start = span ? end - span : Math.min(end - 1, ...terms.map((term) => term.began));
  const x = (ms) => (100 * (Math.min(end, Math.max(start, ms)) - start)) / (end - start);
  const place = (from, to) => `left:${x(from)}%;width:${x(to) - x(from)}%`;
  const ticks = ticksOf(start, end, history.relative);
  const grid = () => ticks.map(([at]) => h("i.gridline", { style: `left:${x(at)}%` }));
  const picture = (label, from, to) => ({ style: place(from, to), title: label, role: "img", "aria-label": label });
  const note = (text, from, to, tone = "") => h(`div.note${tone}`, { style: place(from, to), "aria-hidden": "true" }, h("span", null, text));

  const bar = (term, index, all) => {
    const [earliest, latest] = [earliestEnd(term, end), latestEnd(term, end)];
    const length = lengthOf(term, end);
    const how = term.leads ? "leads now" : `ended: ${reasonOf(term)}`;
    const label = `${term.candidate}, token ${term.token}, from ${momentOf(history, term.began)} for ${length}, ${how}`;
    const state = term.faulty ? "faulty" : term.leads ? "current" : "past";
    const stuck = history.stuck && term === last;
    const certain = (100 * (x(earliest) - x(term.began))) / (x(latest) - x(term.began) || 1);
    const attributes = picture(label, term.began, latest);
    attributes.style += `;--certain:${certain}%`;
    return [
      h(`div.bar.${state}${earliest < latest ? ".bounded" : ""}`, attributes, h("span", null, length)),
      term.restarted > start && h("i.end.failed", { style: `left:${x(term.restarted)}%` }),
      !term.leads && h(`i.end.${term.end}`, { style: `left:${x(latest)}%` }),
      stuck && h("div.bar.stuck", picture(`The work of ${term.candidate} is still running`, latest, end),
        h("span", null, `${reasonOf(term)}, but still running`)),
      !term.leads && !stuck && note(term.error ?? reasonOf(term), latest, all[index + 1]?.began ?? end, term.error ? ".error" : ""),
    ];
  };
  const gap = ({ least, most, to, idle }, index, all) => {
    const [from, length] = [to - most, range(least, most)];
    const label = `${idle ? history.idle : "No leader"} for ${length} until ${momentOf(history, to)}`;
    const inside = x(to) - x(from) >= LABEL_PERCENT;
    const next = all[index + 1];
    return [
      !idle && least > 0 && least < most && h("div.bar.gap", { style: place(to - least, to) }),
      h(`div.bar.${idle ? "rest" : "gap"}${least < most ? ".bounded" : ""}`, picture(label, from, to),
        inside && h("span", null, idle ? `${history.idle} for ${length}` : length)),
      !inside && note(length, to, next ? next.to - next.most : end),
    ];
  };
  const gaps = terms.slice(1).flatMap((term, index) => {
    const [least, most] = gapBefore(term) ?? [];
    return most > 0 && term.began > start ? [{ least, most, to: term.began, idle: terms[index].idle_after }] : [];
  });
  if (history.vacant && last.ended != null) {
    gaps.push({ least: Math.max(0, end - last.ended), most: end - earliestEnd(last), to: end, idle: last.idle_after });
  }

  const visible = terms.filter((term) => latestEnd(term, end) >= start || (history.stuck && term === last));
  const lane = (key, label, content) =>
    h("div.lane", { "data-key": key }, h("div.lane-name", { title: label.textContent }, label), h("div.track", null, grid(), content));
  const key = (mark, text) => h("li", null, h(mark), text);
  const idle = gaps.filter((one) => one.idle).length;
  return h("div.timeline", null,
    lanesOf(visible, history.lanes).map(([id, label, own]) => lane(id, label, own.map(bar))),
    lane("gaps", h("span.muted", null, idle && idle === gaps.length ? history.idle : "No leader"), gaps.map(gap)),
    h("div.lane.axis", { "aria-hidden": "true" }, h("div.zone", null, !history.relative && zoneAt(end)), h("div.track", null,
      ticks.map(([at, text]) => h("span", { style: `left:${x(at)}%` }, text)))),
    h("ul.legend", null,
      !history.relative && key("i.swatch.current", "Current term"),
      key("i.swatch.past", "Past term"),
      visible.some((term) => term.ended_after != null) && key("i.swatch.past.bounded", "Ended within this range"),
      terms.some((term) => term.faulty) && key("i.swatch.faulty", "Violation"),
      idle < gaps.length && key("i.swatch.gap", "No leader"),
      gaps.some((one) => !one.idle && one.least < one.most) && key("i.swatch.gap.bounded", "No leader for up to this long"),
      idle > 0 && key("i.swatch.rest", history.idle),
      key("i.end.planned", "Planned end"), key("i.end.failed", "Failure"),
      visible.some((term) => term.end === "unknown" && !term.leads) && key("i.end.unknown", "Reason not recorded")));
}

// Returns [key, label, terms] for each lane. If there are too many, those that led longest ago share one.
function lanesOf(terms, waiting) {
  const newest = terms.toReversed();
  const names = [...new Set([...newest.filter((term) => term.faulty), ...newest].map((term) => term.lane))];
  const others = names.length > LANES_MAX ? names.splice(LANES_MAX - 1) : [];
  const shown = others.length ? names : [...new Set([...names, ...waiting])].slice(0, LANES_MAX);
  shown.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const lanes = shown.map((name) => [`=${name}`, named(name), terms.filter((term) => term.lane === name)]);
  if (others.length) lanes.push(["others", h("span.muted", null, plural(others.length, "other")), terms.filter((term) => others.includes(term.lane))]);
  return lanes;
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
  const row = (term) => [
    `${term.token}/${term.began}`,
    named(term.candidate),
    h("code", null, term.token),
    momentOf(history, term.began),
    lengthOf(term, history.now),
    gapBefore(term) ? range(...gapBefore(term)) : h("span.muted", null, "–"),
    [
      term.leads && (history.silent ? pill("warning", "Not renewing") : pill("ok", "Leading")),
      !term.leads && [h(`i.end.${term.end}`), named(capital(term.description ?? reasonOf(term)))],
      term.restarts > 0 && h("small.muted.name", null,
        `${plural(term.restarts, "restart")} after a failure (${term.restart_error})`),
    ],
  ];
  const headings = ["Leader", "Token", "Began", "Duration", "Gap before", "Ended"];
  return card(title, null, table(headings, history.terms.map(row).reverse()));
}
