// The page of one election, schedule, share or data system.
import { card, h, named, number, pill, plural, table } from "./dom.js";
import { JOB_COLUMNS } from "./jobs.js";
import { linkTo, since } from "./list.js";
import { absent, button, changesCard, facts, historyOf, member, pauseButton, timelineCard, title, undrainButton, whyCard } from "./page.js";
import { partitions, ring, share, standby } from "./systems.js";
import { termTable } from "./timeline.js";

const JOBS_SHOWN_MAX = 50;

export function election(data, query, now, status) {
  const { row } = data;
  const history = historyOf(data, now);
  const stuck = row.code === "stuck" && !data.share && data.candidates[0];
  return [
    title(row.name, row,
      stuck && button(status, "evict", "Force out", { election: row.name, candidate: stuck.name, token: data.token }),
      pauseButton(status, data),
      row.leader != null && row.candidates > 1 && button(status, "handover", "Hand over", { election: row.name })),
    data.share ? shareFacts(data) : leaderFacts(data, now),
    data.share && share(data.share),
    data.partitions && partitions(data.partitions),
    data.slots && ring(data.slots),
    data.standby && standby(data.standby),
    data.jobs.length > 0 && jobs(data, now),
    timelineCard(history, query),
    h("div.columns", { "data-key": "columns" }, candidates(data, status), whyCard(data)),
    termTable(history),
    changesCard(data),
  ];
}

function shareFacts({ share: { keys, unowned }, row }) {
  return facts({ Keys: number(keys), "Without an owner": number(unowned), Workers: number(row.candidates) });
}

function leaderFacts({ row, token }, now) {
  const vacant = row.state === "idle" ? "Idle for" : "No leader for";
  return facts({
    Leader: row.leader == null ? "None" : named(row.leader),
    [row.leader == null ? vacant : "Leading for"]: since(row.since, now),
    Token: row.leader != null && token,
    Candidates: number(row.candidates),
  });
}

function candidates(data, status) {
  const { row } = data;
  const about = (candidate, key) => ({ election: row.name, candidate, key });
  const item = (one) => member(one,
    [
      one.leads && pill(row.code === "silent" ? "warning" : "ok", "Leader"),
      one.ended && pill(row.state, row.code === "stopping" ? "Stopping" : "Stuck"),
    ],
    [
      !one.leads && !one.ended && !one.drained && row.leader != null && button(status, "handover", "Hand over", about(one.name)),
      one.drained_as == null && button(status, "drain", "Drain", about(one.name, "drain")),
      one.drained_as == null && one.host !== one.name && button(status, "drainHost", "Drain host", about(one.host)),
      undrainButton(status, row.name, one),
      one.host != null && h("a", { href: linkTo(one.host, "host"), "data-key": "host", "aria-label": `Host ${one.host}` }, "Host"),
    ]);
  const more = row.candidates - data.candidates.length;
  return card(data.share ? "Workers" : "Candidates", null,
    h("ol.queue", null, [...data.candidates, ...absent(data)].map(item)),
    more > 0 && h("p.empty", null, `${more} more are waiting.`),
    !row.candidates && h("p.empty", null, data.share ? "No worker is running." : "No candidate is running."));
}

function jobs({ jobs: all, row }, now) {
  const cells = (job) => JOB_COLUMNS.map((column) => column.cell(job, now) || h("span.muted", null, "–"));
  const name = (job) => [named(job.job || row.name), job.reason !== row.reason && h("small.muted.name", null, job.reason)];
  const more = all.length > JOBS_SHOWN_MAX && h("a", { href: `#/jobs?${new URLSearchParams({ q: row.name })}` }, `All ${plural(all.length, "job")}`);
  return card("Scheduled work", more, table(["Job", ...JOB_COLUMNS.map((column) => column.title)],
    all.slice(0, JOBS_SHOWN_MAX).map((job) => [`=${job.job}`, name(job), ...cells(job)])));
}
