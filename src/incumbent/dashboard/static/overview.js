// The list of all elections, with problems first.
import { age, h, named, number, pill, plural, prose } from "./dom.js";

export const PAGE_ROWS = 50;
export const linkTo = (name) => `#/election?${new URLSearchParams({ name })}`;
const FILTERS = [["", "Total"], ["problem", "Problems"], ["warning", "Warnings"], ["ok", "Healthy"], ["idle", "Idle"]];

export function overview(data, query, now) {
  const state = query.get("state") ?? "";
  const counts = { ...data.counts, "": Object.values(data.counts).reduce((a, b) => a + b, 0) };
  const tile = ([value, label]) =>
    h(`button.tile${value && counts[value] ? `.${value}` : ""}`, { "data-filter": value, "aria-pressed": String(value === state) },
      h("strong", null, number(counts[value])), h("span", null, label));
  const turn = (label, offset, possible) => h("button", { "data-offset": offset, disabled: !possible }, label);
  const last = data.offset + data.rows.length;
  return [
    h("div.title", { "data-key": "overview" },
      h("h1", { tabindex: -1 }, "Elections"),
      h("input", { id: "search", type: "search", value: query.get("q"), maxlength: 200, autocomplete: "off",
        placeholder: "Search names, candidates and kinds", "aria-label": "Search", "aria-keyshortcuts": "/" })),
    h("div.tiles", { role: "group", "aria-label": "Filter by state" }, FILTERS.map(tile)),
    h("section.card", { "data-key": "rows", "aria-label": "Results" },
      data.rows.length > 0 && h("div.row.headings", { "aria-hidden": "true" },
        ["Name", "State", "Leader", "For", "Candidates"].map((text) => h("span", null, text))),
      h("ul.rows", null, data.rows.map((one) => row(one, now))),
      !data.rows.length && h("p.empty", null, counts[""] ? "No elections match." : "No elections have been found on this engine."),
      data.matches > PAGE_ROWS && h("div.pager", null,
        h("span.muted", null, `${number(data.offset + 1)}–${number(last)} of ${number(data.matches)}`),
        turn("Previous", Math.max(0, data.offset - PAGE_ROWS), data.offset > 0),
        turn("Next", last, last < data.matches))),
  ];
}

function row(one, now) {
  return h(`li.row.${one.state}`, { "data-key": `=${one.name}` },
    h("span.what", null, h("a.name", { href: linkTo(one.name) }, one.name), kind(one)),
    h("span.state", null, pill(one.state, one.label)),
    h("span.leader", null, one.leader == null ? h("span.muted", null, "–") : named(one.leader)),
    h("span.muted", null, one.since != null && age(now - one.since)),
    h("span.muted", null, participants(one)),
    one.reason && h("p.reason", null, named(prose(one.reason)), remedy(one)));
}

export const waiters = (one) => one.candidates - (one.leader == null ? 0 : 1);

function participants(one) {
  if (one.kind === "lock") return plural(waiters(one), "waiter");
  return plural(one.candidates, { membership: "member", share: "worker" }[one.kind] ?? "candidate");
}

export const kind = (one) => one.kind !== "election" && !one.name.startsWith(`${one.kind}/`) && h("span.kind", null, one.kind);
export const remedy = (one) => one.remedy && h("span.remedy", null, prose(one.remedy));
