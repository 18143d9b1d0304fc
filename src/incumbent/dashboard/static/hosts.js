// The list of hosts, with drained ones first. A candidate that sets its own name counts as a host.
import { number } from "./dom.js";
import { link, list, NAME, STATE } from "./list.js";

const count = (sort, title, width) => ({ sort, title, width, numeric: true, cell: (one) => number(one[sort]) });

const LIST = {
  title: "Hosts",
  noun: "hosts",
  hint: "Search hosts",
  states: ["warning", "ok", "idle"],
  columns: [
    { ...NAME, cell: (one) => link(one.name, "host") },
    STATE,
    count("leads", "Leads", "5rem"),
    count("joined", "Takes part in", "7rem"),
    count("uncovered", "Locks and data systems", "11rem"),
    { ...count("drained", "Drained in", "8rem"), cell: (one) => `${number(one.drained)} of ${number(one.total)}` },
  ],
};

export const hosts = (data, query, now) => list(LIST, data, query, now);
