// The list of all names, with problems first.
import { plural } from "./dom.js";
import { FOR, LEADER, participants } from "./elections.js";
import { list, NAME, STATE } from "./list.js";
import { usage } from "./semaphores.js";

function summary(one) {
  if (one.kind === "semaphore") return usage(one);
  return one.kind === "lock" ? plural(one.waiters, "waiter") : participants(one);
}

const LIST = {
  title: "Overview",
  noun: "names",
  hint: "Search names, jobs, hosts and kinds",
  states: ["problem", "warning", "running", "ok", "idle"],
  columns: [
    NAME,
    STATE,
    { ...LEADER, title: "Leader or holder" },
    FOR,
    { sort: "candidates", title: "Participants", width: "9.5rem", numeric: true, cell: summary },
  ],
};

export const overview = (data, query, now) => list(LIST, data, query, now);
