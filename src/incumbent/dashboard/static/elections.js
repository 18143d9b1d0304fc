// The list of elections, including shares and data systems.
import { named, plural } from "./dom.js";
import { list, NAME, since, STATE } from "./list.js";

export const LEADER = { sort: "leader", title: "Leader", width: "minmax(0, 2fr)", cell: (one) => one.leader != null && named(one.leader) };
export const FOR = { sort: "for", title: "For", width: "6.5rem", numeric: true, cell: (one, now) => since(one.running_since ?? one.since, now) };
export const participants = (one) => plural(one.candidates, { membership: "member", share: "worker" }[one.kind] ?? "candidate");

const LIST = {
  title: "Elections",
  noun: "elections",
  hint: "Search names, candidates and kinds",
  columns: [NAME, STATE, LEADER, FOR, { sort: "candidates", title: "Candidates", width: "7rem", numeric: true, cell: participants }],
};

export const elections = (data, query, now) => list(LIST, data, query, now);
