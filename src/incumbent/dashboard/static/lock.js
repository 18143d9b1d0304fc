// The page of one lock, or of one slot of a semaphore.
import { card, h, named, number, pill } from "./dom.js";
import { since } from "./list.js";
import { waited } from "./locks.js";
import { absent, button, changesCard, facts, historyOf, member, pauseButton, timelineCard, title, undrainButton, whyCard } from "./page.js";
import { termTable } from "./timeline.js";

const WORDS = { leader: "Holder", leading: "Holding", vacant: "Blocked", idle: "Free", gaps: "Blocked or free" };

export function lock(data, query, now, status) {
  const { row } = data;
  const holder = row.held ? data.candidates[0] : null;
  const history = historyOf(data, now, WORDS);
  const vacant = row.waiters ? "Blocked for" : "Free for";
  return [
    title(row.name, row, holder && freeButton(status, row.name, holder, data.token), pauseButton(status, data, "Lock")),
    facts({
      Holder: holder ? named(holder.name) : "None",
      [holder ? "Held for" : vacant]: since(row.since, now),
      Token: data.token,
      Waiters: number(row.waiters),
    }),
    timelineCard(history, query),
    h("div.columns", { "data-key": "columns" }, queue(data, holder, now, status), whyCard(data)),
    termTable(history),
    changesCard(data),
  ];
}

// Force is only offered once asking has not helped.
export function freeButton(status, election, holder, token) {
  const request = { election, candidate: holder.name, token, key: "free" };
  return holder.may_force ? button(status, "evictHolder", "Force out", request) : button(status, "release", "Ask to release", request);
}

export function holderPill(row, holder) {
  if (holder.ended) return pill(row.state, row.code === "stopping" ? "Stopping" : "Stuck");
  return pill(row.code === "silent" ? "warning" : "ok", "Holder");
}

export const waiterNote = (one, now) => one.waited_since != null && h("span.muted", null, `waiting for ${waited(one.waited_since, now)}`);

function queue(data, holder, now, status) {
  const { row } = data;
  const item = (one) => member(one, one === holder ? holderPill(row, holder) : waiterNote(one, now), undrainButton(status, row.name, one));
  const more = row.candidates - data.candidates.length;
  return card("Holder and waiters", null,
    h("ol.queue", null, [...data.candidates, ...absent(data)].map(item)),
    more > 0 && h("p.empty", null, `${more} more are waiting.`),
    !row.candidates && h("p.empty", null, "Nobody holds this lock or waits for it."));
}
