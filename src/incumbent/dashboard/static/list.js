// What all lists share: the search, the counts by state, sortable columns and pages.
import { age, h, named, number, pill, prose } from "./dom.js";

const PAGE_ROWS = 50;
const FILTERS = { "": "Total", problem: "Problems", warning: "Warnings", running: "Running", ok: "Healthy", idle: "Idle" };

export const linkTo = (name, view = "election") => `#/${view}?${new URLSearchParams({ name })}`;
export const link = (name, view) => h("a", { href: linkTo(name, view) }, named(name));
export const kind = (one) => one.kind !== "election" && !one.name.startsWith(`${one.kind}/`) && h("span.kind", null, one.kind);
export const remedy = (one) => one.remedy && h("span.remedy", null, prose(one.remedy, one.command));
export const since = (ms, now) => ms != null && age(now - ms);

// A column has its `sort` key, a `title`, a CSS `width`, and a function for its `cell`.
// A `numeric` one starts with the highest value.
export const NAME = { sort: "name", title: "Name", width: "minmax(0, 3fr)", cell: (one) => [link(one.name), kind(one)] };
export const STATE = { sort: "state", title: "State", width: "9rem", cell: (one) => pill(one.state, one.label) };

export function list({ title, noun, hint, columns, states = ["problem", "warning", "ok", "idle"] }, data, query, now) {
  const state = query.get("state") ?? "";
  const counts = { ...data.counts, "": Object.values(data.counts).reduce((a, b) => a + b, 0) };
  const tile = (value) =>
    h(`button.tile${value && counts[value] ? `.${value}` : ""}`, { "data-filter": value, "aria-pressed": String(value === state) },
      h("strong", null, number(counts[value])), h("span", null, FILTERS[value]));
  const turn = (label, offset, possible) => h("button", { "data-offset": offset, disabled: !possible }, label);
  const last = data.offset + data.rows.length;
  const widths = `--columns:${columns.map((column) => column.width).join(" ")}`;
  return [
    h("div.title", { "data-key": `list/${noun}` },
      h("h1", { tabindex: -1 }, title),
      h("input", { id: "search", type: "search", value: query.get("q"), maxlength: 200, autocomplete: "off",
        placeholder: hint, "aria-label": "Search", "aria-keyshortcuts": "/" })),
    h("div.tiles", { "data-key": "tiles", role: "group", "aria-label": "Filter by state" }, ["", ...states].map(tile)),
    h("section.card", { "data-key": "rows", "aria-label": "Results", style: widths },
      data.rows.length > 0 && h("div.row.headings", { role: "group", "aria-label": "Sort by" },
        columns.map((column) => heading(column, query.get("sort")))),
      h("ul.rows", null, data.rows.map((one) => row(one, columns, now))),
      !data.rows.length && h("p.empty", null, counts[""] ? `No ${noun} match.` : `No ${noun} have been found on this engine.`),
      data.matches > PAGE_ROWS && h("div.pager", null,
        h("span.muted", null, `${number(data.offset + 1)}–${number(last)} of ${number(data.matches)}`),
        turn("Previous", Math.max(0, data.offset - PAGE_ROWS), data.offset > 0),
        turn("Next", last, last < data.matches))),
  ];
}

// The first click sorts, the second reverses, and the third restores the default order.
function heading(column, sort) {
  const steps = [column.sort, `-${column.sort}`];
  if (column.numeric) steps.reverse();
  const step = steps.indexOf(sort);
  const direction = step >= 0 && (sort.startsWith("-") ? "descending" : "ascending");
  return h(`button.sort${direction ? `.${direction}` : ""}`,
    { "data-sort": steps[step + 1] ?? "", "aria-label": direction ? `${column.title}, sorted ${direction}` : column.title },
    column.title);
}

function row(one, columns, now) {
  const cell = (column) => h(`span.by-${column.sort}`, { "data-label": column.title }, column.cell(one, now));
  return h(`li.row.${one.state}`, { "data-key": JSON.stringify([one.name, one.job]) },
    columns.map(cell),
    one.reason && h("p.reason", null, named(prose(one.reason)), remedy(one)));
}
