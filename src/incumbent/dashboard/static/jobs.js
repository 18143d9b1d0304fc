// The list of scheduled jobs. An APScheduler or a Celery beat has a row for each of its jobs.
import { age, clock, duration, h, named } from "./dom.js";
import { linkTo, list, NAME, since, STATE } from "./list.js";

const moment = (ms, now) => h("time", { title: clock(ms) }, ms <= now ? `${age(now - ms)} ago` : `in ${age(ms - now)}`);

function nextRun(job, now) {
  if (job.next_run == null) return null;
  return job.running_since != null && job.next_run <= now ? "after this run" : moment(job.next_run, now);
}

export const JOB_COLUMNS = [
  STATE,
  { sort: "running", title: "Running for", width: "6.5rem", numeric: true, cell: (job, now) => since(job.running_since, now) },
  { sort: "last", title: "Last run", width: "7rem", numeric: true, cell: (job, now) => job.last_run != null && moment(job.last_run, now) },
  { sort: "took", title: "Last run took", width: "6.5rem", numeric: true, cell: (job) => job.took != null && duration(job.took) },
  { sort: "next", title: "Next run", width: "7rem", cell: nextRun },
  { sort: "host", title: "Host", width: "minmax(0, 2fr)", cell: (job) => job.host != null && named(job.host) },
];

function name(job) {
  return [h("a", { href: linkTo(job.name) }, named(job.job || job.name)), job.job && h("small.muted", null, named(job.name))];
}

const LIST = {
  title: "Jobs",
  noun: "jobs",
  hint: "Search jobs and hosts",
  states: ["problem", "warning", "running", "ok", "idle"],
  columns: [{ ...NAME, width: "minmax(0, 2fr)", cell: name }, ...JOB_COLUMNS],
};

export const jobs = (data, query, now) => list(LIST, data, query, now);
