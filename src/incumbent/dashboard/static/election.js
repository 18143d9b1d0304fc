// The page of one election.
import { age, card, clock, h, named, number, pill, prose, table } from "./dom.js";
import { kind, remedy, waiters } from "./overview.js";
import { partitions, ring, share, standby } from "./systems.js";
import { termTable, timeline } from "./timeline.js";

const SPANS = [["1 min", 60e3], ["15 min", 900e3], ["1 h", 3600e3], ["1 d", 86400e3], ["All", 0]];
const WORDS = {
  election: {
    leader: "Leader", leading: "Leading for", vacant: "No leader for", idle: "Idle",
    count: "Candidates", queue: "Candidates", empty: "No candidate is running.",
  },
  lock: {
    leader: "Holder", leading: "Held for", vacant: "Free for", idle: "Free",
    count: "Waiters", queue: "Holder and waiters", empty: "Nobody holds this lock or waits for it.",
  },
  share: { queue: "Workers", empty: "No worker is running." },
};

export function election(data, query, now, status) {
  const back = h("a.back", { href: "#/" }, "← All elections");
  const name = query.get("name");
  const heading = h("h1.name", { tabindex: -1 }, name);
  if (!data.row) return [back, h("div.title", { "data-key": "title" }, heading), h("p.empty", null, "There is no election with this name.")];
  const { row } = data;
  const span = Number(query.get("span")) || 0;
  const words = WORDS[row.kind] ?? WORDS.election;
  const stuck = row.code === "stuck" && !data.share && data.candidates[0];
  const lanes = data.candidates.map((one) => one.host);
  const history = { terms: data.terms, lanes, vacant: row.leader == null, stuck, silent: row.code === "silent", idle: words.idle, now };
  let vacant = row.state === "idle" ? `${words.idle} for` : words.vacant;
  if (row.kind === "lock" && data.candidates[0]?.ended) vacant = "Blocked for";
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
        stuck && button("evict", "Force out", stuck.name),
        data.paused ? button("resume", "Resume") : button("pause", "Pause"),
        row.leader != null && lanes.length > 1 && button("handover", "Hand over"))),
    row.reason && h(`div.notice.${row.state}`, { "data-key": "problem" }, h("strong.name", null, prose(row.reason)), remedy(row)),
    data.share ? h("dl.facts", { "data-key": "facts" },
      fact("Keys", number(data.share.keys)),
      fact("Without an owner", number(data.share.unowned)),
      fact("Workers", number(row.candidates))) : h("dl.facts", { "data-key": "facts" },
      fact(words.leader, row.leader == null ? "None" : named(row.leader)),
      fact(row.leader == null ? vacant : words.leading, row.since == null ? "–" : age(now - row.since)),
      fact("Token", data.token ?? "–"),
      fact(words.count, String(row.kind === "lock" ? waiters(row) : row.candidates))),
    data.share && share(data.share),
    data.partitions && partitions(data.partitions),
    data.slots && ring(data.slots),
    data.standby && standby(data.standby),
    data.jobs.length > 0 && jobs(data.jobs, now),
    data.terms.length > 0 && card("Timeline", spans, timeline(history, span)),
    h("div.columns", { "data-key": "columns" },
      candidates(data, words, button),
      data.why.length > 0 && card("Why", null, h("ul.why", null, data.why.map((text) => h("li.name", null, prose(text)))))),
    termTable(history),
    data.operations.length > 0 && card("Changes from this dashboard", null, table(["Time", "User", "Change", "Reason", "Result"],
      data.operations.map((one) => [null, clock(one.at), named(one.user), named(one.what), named(one.reason), named(one.result)]))),
  ];
}

function candidates(data, words, button) {
  const item = (one) => h("li", { "data-key": one.key },
    h("div.who", null, named(one.name),
      one.leads && pill(data.row.code === "silent" ? "warning" : "ok", words.leader),
      one.ended && pill(data.row.state, data.row.code === "stopping" ? "Stopping" : "Stuck"),
      one.drained && pill("warning", "Drained"),
      one.facts.length > 0 && h("small.muted.name", null, one.facts.join(" · "))),
    h("div.buttons", null,
      !one.leads && !one.ended && !one.drained && data.row.leader != null && button("handover", "Hand over", one.name),
      one.drained_as == null
        ? [button("drain", "Drain", one.name), one.host !== one.name && button("drain", "Drain host", one.host)]
        : button("undrain", one.drained_as === one.name ? "Undrain" : "Undrain host", one.drained_as)));
  const more = data.row.candidates - data.candidates.length;
  const absent = data.absent.map((name) => ({ key: `=${name}`, name, drained: true, drained_as: name, facts: ["not running"] }));
  return card(words.queue, null,
    h("ol.queue", null, [...data.candidates, ...absent].map(item)),
    more > 0 && h("p.empty", null, `${more} more are waiting.`),
    !data.row.candidates && h("p.empty", null, words.empty));
}

// Only a run that has returned is green.
const OUTCOMES = {
  running: ["idle", "Running"],
  succeeded: ["ok", "Succeeded"],
  failed: ["problem", "Failed"],
  interrupted: ["problem", "Interrupted"],
  skipped: ["problem", "Skipped"],
  unknown: ["problem", "End unknown"],
};

function jobs(all, now) {
  const time = (ms) => (ms == null ? h("span.muted", null, "–") : [clock(ms), " ",
    h("span.muted", null, ms <= now ? `${age(now - ms)} ago` : `in ${age(ms - now)}`)]);
  const state = (job) => {
    const [tone, label] = OUTCOMES[job.outcome] ?? (job.error ? OUTCOMES.failed : []);
    const punctual = job.overdue == null ? pill("idle", "Unknown") : pill("ok", "On time");
    return [label && pill(job.error ? "problem" : tone, label), " ",
      job.overdue ? job.error !== "missed" && pill("problem", "Overdue") : !label && punctual,
      job.description && job.description !== "is running" && h("small.name", null, `The last run ${job.description}.`)];
  };
  return card("Scheduled work", null, table(["Job", "Last run", "Host", "Next run", "State"], all.map((job) =>
    [`=${job.name}`, named(job.name || "–"), time(job.last_run_ms), named(job.host ?? "–"), time(job.next_run_ms), state(job)])));
}
