// The page of one host: what it still does, and its drain in all elections, schedules and shares.
import { card, h, named, number, pill, plural, table } from "./dom.js";
import { link } from "./list.js";
import { button, changesCard, facts, title } from "./page.js";
import { NOT_COVERED } from "./operations.js";

export function host(data, query, _now, status) {
  const { row } = data;
  if (!row) return [title(query.get("name")), h("p.empty", null, "No candidate or host has this name.")];
  const [tone, verdict] = verdictOf(data, status);
  return [
    title(row.name, row,
      row.drained < row.total && button(status, "drainEverywhere", "Drain everywhere", { candidate: row.name }),
      row.drained > 0 && button(status, "undrainEverywhere", "Undrain everywhere", { candidate: row.name })),
    h(`div.notice.${tone}`, { "data-key": "verdict", role: "status" }, h("strong", null, named(row.name), ` ${verdict}`), h("span", null, NOT_COVERED)),
    facts({
      Leads: number(row.leads),
      "Takes part in": number(row.joined),
      "Locks and data systems": number(row.uncovered),
      "Drained in": `${number(row.drained)} of ${number(row.total)}`,
    }),
    names("Leads", data.leads, row.leads),
    names("Locks and data systems", data.uncovered, row.uncovered),
    row.drained > 0 && names("Not drained in", data.undrained, row.total - row.drained),
    changesCard(data),
  ];
}

// Only a host that can't begin any covered work is green, and only by current and complete data.
function verdictOf({ row, similar }, status) {
  const tone = row.drained ? "warning" : "idle";
  if (row.leads) return [tone, `may still be working in ${plural(row.leads, "name")}, so don't switch it off.`];
  if (status.state !== "live" || status.waits_until != null) return ["warning", "may be working, because the engine can't show that now."];
  if (row.uncovered) return [tone, "still uses locks or data systems, or runs a former leader's job, so don't switch it off."];
  if (similar.length) return [tone, `may be the host of these working candidates, which need their own drain: ${similar.join(", ")}.`];
  if (!row.drained || row.drained < row.total) return [tone, "leads nothing now, but can at any time, because it isn't drained everywhere."];
  if (status.prefix) return [tone, `leads nothing whose name starts with ${status.prefix}, but this dashboard doesn't show other names, where it may be working.`];
  return ["ok", "leads nothing, and is drained in all elections, schedules and shares."];
}

function names(heading, rows, count) {
  const more = count > rows.length && h("span.muted", null, `the first ${rows.length} of ${number(count)}`);
  const row = (one) => [`=${one.name}`, link(one.name), one.kind, pill(one.state, one.label)];
  return rows.length > 0 && card(heading, more, table(["Name", "Kind", "State"], rows.map(row)));
}
