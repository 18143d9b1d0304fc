// The timeline of one election: a lane for each worker, a bar for each term, and the gaps between.
import { capital, card, clock, duration, h, named, pill, plural, range, table, zoneAt } from "./dom.js";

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
const LANES_MAX = 12;
const LABEL_PERCENT = 14; // a gap that is at least this wide has its label inside
const NEWEST_LABEL_PERCENT = 50; // the same for the newest gap, whose label must also fit on a phone
const ELECTION_WORDS = { leader: "Leader", leading: "Leading", vacant: "No leader", idle: "Idle", gaps: "No leader" };
const DAY_MS = 86400000;

function reasonOf(term) {
  if (term.end === "forced") return "forced out";
  return term.error ? `failed: ${term.error}` : REASONS[term.reason] ?? term.reason?.replaceAll("_", " ") ?? "not recorded";
}

const wordsOf = (history) => history.words ?? ELECTION_WORDS;
const momentOf = (history, ms) => (history.relative ? `+${(ms / 1000).toFixed(3)} s` : clock(ms));
const latestEnd = (term, now) => term.ended ?? now;
const earliestEnd = (term, now) => term.ended_after ?? latestEnd(term, now);
const lengthOf = (term, now) => range(earliestEnd(term, now) - term.began, latestEnd(term, now) - term.began);

// The time without a leader before a term, as [least, most].
const gapBefore = (term) => (term.gap == null ? term.gap_max == null ? null : [0, term.gap_max] : [term.gap, term.gap]);

// When the work that outlasted a term stopped blocking the others, or null if there was none or that is unknown.
function blockedUntil(history, index) {
  const { terms, now } = history;
  const { released, ended } = terms[index];
  if (history.stuck && ended != null && index === terms.length - 1) return now;
  return released == null ? null : Math.max(ended, Math.min(released, terms[index + 1]?.began ?? now));
}

// The stretches without a leader after a term. Each lasts from `least` to `most` ms, and ends at `to`.
function gapsAfter(history, index) {
  const [term, next] = history.terms.slice(index, index + 2);
  if (!next && !(history.vacant && term.ended != null)) return [];
  const to = next?.began ?? history.now;
  const [least, most] = next ? gapBefore(next) ?? [0, 0] : [Math.max(0, to - term.ended), to - earliestEnd(term)];
  const kind = term.idle_after ? "idle" : "vacant";
  const until = blockedUntil(history, index);
  const exactly = (from, end) => ({ least: end - from, most: end - from, to: end });
  if (until != null) return [{ ...exactly(term.ended, until), kind: "blocked" }, { ...exactly(until, to), kind }];
  if (term.outlasted) return [{ least: 0, most, to, kind: next ? "blocked" : kind }];
  return [{ least, most, to, kind }];
}

// `history` has `terms` (oldest first), `lanes` for the candidates, `now`, and `vacant` if nobody leads at present.
// `stuck` means that the last term's work still runs, `silent` that its renewals have stopped. `words` replace ELECTION_WORDS.
// With `relative`, times count from the start of a recording. `span` limits the picture to the last so many ms.
export function timeline(history, span) {
  const { terms, now } = history;
  if (!terms.length) return h("p.empty", null, "No terms are recorded.");
  const words = { ...wordsOf(history), blocked: "Blocked" };
  const last = terms.at(-1);
  const newestEnded = terms.findLast((term) => !term.leads);
  const end = Math.max(now, last.began);
  const start = span ? end - span : Math.min(end - 1, ...terms.map((term) => term.began));
  const x = (ms) => (100 * (Math.min(end, Math.max(start, ms)) - start)) / (end - start);
  const place = (from, to) => `left:${x(from)}%;width:${x(to) - x(from)}%`;
  const ticks = ticksOf(start, end, history.relative);
  const grid = () => ticks.map(([at]) => h("i.gridline", { style: `left:${x(at)}%` }));
  const picture = (label, from, to) => ({ style: place(from, to), title: label, role: "img", "aria-label": label });
  const note = (text, from, to, tone = "") => h(`div.note${tone}`, { style: place(from, to), "aria-hidden": "true" }, h("span", null, text));
  // Never clipped: if there is too little room after `to`, it goes before `from`.
  const newestNote = (text, from, to, tone = "") => {
    const room = 100 - x(to);
    const side = room >= x(from) ? "" : room < 25 ? ".late.last" : ".late";
    return h(`div.newest${side}${tone}`, { style: `--from:${x(from)}%;--to:${x(to)}%`, "aria-hidden": "true" }, text);
  };

  const bar = (term, index, all) => {
    const [earliest, latest] = [earliestEnd(term, end), latestEnd(term, end)];
    const length = lengthOf(term, end);
    const how = term.leads ? "leads now" : `ended: ${reasonOf(term)}`;
    const label = `${term.candidate}, token ${term.token}, from ${momentOf(history, term.began)} for ${length}, ${how}`;
    const state = term.faulty ? "faulty" : term.leads ? "current" : "past";
    const until = blockedUntil(history, terms.indexOf(term));
    const isStuck = history.stuck && term === last;
    const tone = term.error || term.end === "forced" ? ".error" : "";
    const ending = isStuck ? `${reasonOf(term)}, but still running` : term.error ?? reasonOf(term);
    const noted = until ?? latest;
    const certain = (100 * (x(earliest) - x(term.began))) / (x(latest) - x(term.began) || 1);
    const attributes = picture(label, term.began, latest);
    attributes.style += `;--certain:${certain}%`;
    return [
      h(`div.bar.${state}${earliest < latest ? ".bounded" : ""}`, attributes, h("span", null, length)),
      term.restarted > start && h("i.end.failed", { style: `left:${x(term.restarted)}%` }),
      until != null && h("div.bar.stuck", picture(`The work of ${term.candidate} continued for ${duration(until - latest)}`, latest, until),
        term !== newestEnded && h("span", null, "still running")),
      !term.leads && !isStuck && h(`i.end.${term.end}`, { style: `left:${x(term.end === "forced" ? noted : latest)}%` }),
      term === newestEnded && newestNote(ending, noted, noted, isStuck ? ".error" : tone),
      !term.leads && term !== newestEnded && note(ending, noted, all[index + 1]?.began ?? end, tone),
    ];
  };
  const changes = terms.map((_, index) => gapsAfter({ ...history, now: end }, index).filter((one) => one.most > 0 && one.to > start));
  const gaps = changes.flat();
  const newestGap = changes.findLast((some) => some.length)?.toSorted((a, b) => b.most - a.most)[0];
  const gap = (one, index) => {
    const { least, most, to, kind } = one;
    const [from, length] = [to - most, range(least, most)];
    const label = `${words[kind]} for ${length} until ${momentOf(history, to)}`;
    const text = kind === "vacant" ? length : `${words[kind]} for ${length}`;
    const inside = x(to) - x(from) >= (one === newestGap ? NEWEST_LABEL_PERCENT : LABEL_PERCENT);
    const next = gaps[index + 1];
    return [
      kind !== "idle" && least > 0 && least < most && h("div.bar.gap", { style: place(to - least, to) }),
      h(`div.bar.${kind === "idle" ? "rest" : "gap"}${least < most ? ".bounded" : ""}`, picture(label, from, to), inside && h("span", null, text)),
      !inside && (one === newestGap ? newestNote(text, from, to) : note(length, to, next ? next.to - next.most : end)),
    ];
  };

  const visible = terms.filter((term, index) => (blockedUntil(history, index) ?? latestEnd(term, end)) >= start);
  const lane = (key, label, content) =>
    h("div.lane", { "data-key": key }, h("div.lane-name", { title: label.textContent }, label), h("div.track", null, grid(), content));
  const key = (mark, text) => h("li", null, h(mark), text);
  const idle = gaps.filter((one) => one.kind === "idle").length;
  return h("div.timeline", null,
    lastChange(history),
    lanesOf(visible, history.lanes).map(([id, label, own]) => lane(id, label, own.map(bar))),
    lane("gaps", h("span.muted", null, idle && idle === gaps.length ? words.idle : words.gaps), gaps.map(gap)),
    h("div.lane.axis", { "aria-hidden": "true" }, h("div.zone", null, !history.relative && zoneAt(end)), h("div.track", null,
      ticks.map(([at, text]) => h("span", { style: `left:${x(at)}%` }, text)))),
    h("ul.legend", null,
      !history.relative && key("i.swatch.current", "Current term"),
      key("i.swatch.past", "Past term"),
      visible.some((term) => term.ended_after != null) && key("i.swatch.past.bounded", "Ended within this range"),
      gaps.some((one) => one.kind === "blocked") && key("i.swatch.stuck", "Still running after its term"),
      terms.some((term) => term.faulty) && key("i.swatch.faulty", "Violation"),
      idle < gaps.length && key("i.swatch.gap", words.vacant),
      gaps.some((one) => one.kind !== "idle" && one.least < one.most) && key("i.swatch.gap.bounded", `${words.vacant} for up to this long`),
      idle > 0 && key("i.swatch.rest", words.idle),
      key("i.end.planned", "Planned end"), key("i.end.failed", "Failure"),
      visible.some((term) => term.end === "forced") && key("i.end.forced", "Forced out"),
      visible.some((term) => term.end === "unknown" && !term.leads) && key("i.end.unknown", "Reason not recorded")));
}

// In words, so that it is readable at any scale.
function lastChange(history) {
  const [before, after] = history.terms.slice(-2);
  if (!after) return null;
  const gap = gapBefore(after);
  return h("p.last-change", null,
    `Last change, at ${momentOf(history, after.began)}: from `, named(before.candidate), ` (${reasonOf(before)}) to `,
    named(after.candidate), gap && `, after a gap of ${range(...gap)}`, ".");
}

// Returns [key, label, terms] for each lane. Each worker has one. If there are too many, the processes that have gone
// share one for each host, and then those that led longest ago share one.
function lanesOf(terms, running) {
  const byWorker = (term) => term.lane;
  const byHost = (term) => (running.includes(term.lane) ? term.lane : term.host ?? term.lane);
  const laneOf = new Set(terms.map(byWorker)).size > LANES_MAX ? byHost : byWorker;
  const newest = terms.toReversed();
  const names = [...new Set([...newest.filter((term) => term.faulty), ...newest].map(laneOf))];
  const others = names.length > LANES_MAX ? names.splice(LANES_MAX - 1) : [];
  const shown = others.length ? names : [...new Set([...names, ...running])].slice(0, LANES_MAX);
  shown.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const lanes = shown.map((name) => [`=${name}`, laneName(name), terms.filter((term) => laneOf(term) === name)]);
  if (others.length) lanes.push(["others", h("span.muted", null, plural(others.length, "other")), terms.filter((term) => others.includes(laneOf(term)))]);
  return lanes;
}

// Workers differ at the end of their names, so a long one is shortened in the middle.
function laneName(name) {
  const [, head, tail] = name.match(/^(.+?)(-\w{1,8})?$/s) ?? [];
  return h("span.worker", null, named(head), tail && named(tail));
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
  const words = wordsOf(history);
  const blocked = (term, until) => until != null && h("small.muted", null, `Its work blocked the others for ${duration(until - term.ended)}.`);
  const mark = (term) => (history.stuck && term === history.terms.at(-1) ? [pill("problem", "Still running"), " "] : h(`i.end.${term.end}`));
  const row = (term, index) => [
    `${term.token}/${term.began}`,
    named(term.candidate),
    h("code", null, term.token),
    momentOf(history, term.began),
    lengthOf(term, history.now),
    gapBefore(term) ? range(...gapBefore(term)) : h("span.muted", null, "–"),
    [
      term.leads && (history.silent ? pill("warning", "Not renewing") : pill("ok", words.leading)),
      !term.leads && [mark(term), named(capital(term.description ?? reasonOf(term)))],
      blocked(term, blockedUntil(history, index)),
      term.restarts > 0 && h("small.muted.name", null,
        `${plural(term.restarts, "restart")} after a failure (${term.restart_error})`),
    ],
  ];
  const headings = [words.leader, "Token", "Began", "Duration", "Gap before", "Ended"];
  return card(title, null, table(headings, history.terms.map(row).reverse()));
}
