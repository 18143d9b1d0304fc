// The page of one election.
import { age, capital, card, clock, h, named, pill, table } from "./dom.js";
import { kind, remedy } from "./overview.js";
import { partitions, ring, standby } from "./systems.js";
import { termTable, timeline } from "./timeline.js";

const SPANS = [["1 min", 60e3], ["15 min", 900e3], ["1 h", 3600e3], ["1 d", 86400e3], ["All", 0]];

export function election(data, query, now, status) {
  const back = h("a.back", { href: "#/" }, "← All elections");
  const name = query.get("name");
  const heading = h("h1.name", { tabindex: -1 }, name);
  if (!data.row) return [back, h("div.title", { "data-key": "title" }, heading), h("p.empty", null, "No election of this name has been found.")];
  const { row } = data;
  const span = Number(query.get("span")) || 0;
  const lanes = data.candidates.map((one) => one.name);
  const history = { terms: data.terms, candidates: lanes, vacant: row.leader == null, now };
  const button = (verb, label, candidate) => status.operations && h("button", {
    "data-verb": verb, "data-candidate": candidate, "data-key": `${label}`, disabled: status.state !== "live",
    "aria-label": candidate != null && `${label}: ${candidate}`,
  }, label);
  const fact = (label, value) => h("div", null, h("dt", null, label), h("dd", null, value));
  const spans = h("div.segments", { role: "group", "aria-label": "Time range" }, SPANS.map(([label, ms]) =>
    h("button", { "data-span": ms, "aria-pressed": String(ms === span) }, label)));
  return [
    back,
    h("div.title", { "data-key": "title" }, heading, pill(row.state, row.label), kind(row),
      h("div.buttons", null,
        data.paused ? button("resume", "Resume") : button("pause", "Pause"),
        row.leader != null && lanes.length > 1 && button("handover", "Hand over"))),
    row.reason && h(`div.notice.${row.state}`, { "data-key": "problem" }, h("strong.name", null, capital(row.reason)), remedy(row)),
    h("dl.facts", { "data-key": "facts" },
      fact("Leader", row.leader == null ? "None" : named(row.leader)),
      fact(row.leader == null ? "No leader for" : "Leading for", row.since == null ? "–" : age(now - row.since)),
      fact("Token", data.token ?? "–"),
      fact("Candidates", String(row.candidates))),
    data.partitions && partitions(data.partitions),
    data.slots && ring(data.slots),
    data.standby && standby(data.standby),
    data.jobs.length > 0 && jobs(data.jobs, now),
    data.terms.length > 0 && card("Timeline", spans, timeline(history, span)),
    h("div.columns", { "data-key": "columns" },
      candidates(data, button),
      data.why.length > 0 && card("Why", null, h("ul.why", null, data.why.map((text) => h("li.name", null, text))))),
    termTable(history),
    data.operations.length > 0 && card("Changes from this dashboard", null, table(["Time", "User", "Change", "Reason", "Result"],
      data.operations.map((one) => [null, clock(one.at), named(one.user), named(one.what), named(one.reason), named(one.result)]))),
  ];
}

function candidates(data, button) {
  const item = (one) => h("li", { "data-key": one.key },
    h("div.who", null, named(one.name),
      one.leads && pill("ok", "Leader"),
      one.drained && pill("warning", "Drained"),
      one.facts.length > 0 && h("small.muted.name", null, one.facts.join(" · "))),
    h("div.buttons", null,
      !one.leads && !one.drained && data.row.leader != null && button("handover", "Hand over", one.name),
      one.drained ? button("undrain", "Undrain", one.name) : button("drain", "Drain", one.name)));
  const more = data.row.candidates - data.candidates.length;
  const absent = data.absent.map((name) => ({ key: `=${name}`, name, drained: true, facts: ["not running"] }));
  return card("Candidates", null,
    h("ol.queue", null, [...data.candidates, ...absent].map(item)),
    more > 0 && h("p.empty", null, `${more} more are waiting.`),
    !data.row.candidates && h("p.empty", null, "No candidate is running."));
}

function jobs(all, now) {
  const time = (ms) => (ms == null ? h("span.muted", null, "–") : [clock(ms), " ",
    h("span.muted", null, ms <= now ? `${age(now - ms)} ago` : `in ${age(ms - now)}`)]);
  const state = (job) => (job.overdue ? pill("problem", "Overdue") : job.overdue == null ? pill("idle", "Unknown") : pill("ok", "On time"));
  return card("Scheduled work", null, table(["Job", "Last run", "Host", "Next run", "State"], all.map((job) =>
    [`=${job.name}`, named(job.name || "–"), time(job.last_run_ms), named(job.host ?? "–"), time(job.next_run_ms), state(job)])));
}
