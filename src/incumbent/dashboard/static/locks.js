// The list of locks. Those that others have waited for longest come first.
import { age, number } from "./dom.js";
import { LEADER } from "./elections.js";
import { list, NAME, since, STATE } from "./list.js";

// The engine doesn't store when a waiter joined, so this counts from when the dashboard first saw it.
export const waited = (ms, now) => ms != null && `at least ${age(now - ms)}`;

export const HELD = { sort: "held", title: "Held for", width: "6.5rem", numeric: true, cell: (one, now) => one.held > 0 && since(one.since, now) };
export const WAITED = { sort: "waited", title: "Longest wait", width: "9.5rem", numeric: true, cell: (one, now) => waited(one.waited_since, now) };

const LIST = {
  title: "Locks",
  noun: "locks",
  hint: "Search locks, holders and waiters",
  columns: [
    NAME,
    STATE,
    { ...LEADER, title: "Holder" },
    HELD,
    { sort: "waiters", title: "Waiters", width: "4.5rem", numeric: true, cell: (one) => number(one.waiters) },
    WAITED,
  ],
};

export const locks = (data, query, now) => list(LIST, data, query, now);
