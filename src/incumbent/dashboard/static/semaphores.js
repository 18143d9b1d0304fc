// The list of semaphores, with one row for all slots and waiters of each.
import { list, NAME, STATE } from "./list.js";
import { HELD, WAITED } from "./locks.js";

export const slots = (one) => (one.slots == null ? `${one.held} held` : `${one.held} of ${one.slots} held`);
export const usage = (one) => (one.waiters ? `${slots(one)}, ${one.waiters} waiting` : slots(one));

const LIST = {
  title: "Semaphores",
  noun: "semaphores",
  hint: "Search semaphores and their users",
  columns: [
    NAME,
    STATE,
    { sort: "slots", title: "Slots", width: "minmax(0, 2fr)", numeric: true, cell: usage },
    { ...HELD, title: "Longest hold" },
    WAITED,
  ],
};

export const semaphores = (data, query, now) => list(LIST, data, query, now);
