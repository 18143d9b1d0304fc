// Views of the systems built on elections, and of the built-in cluster's voters.
import { capital, card, h, named, number, pill, plural, table } from "./dom.js";

const COLOURS = 8;
const note = (text) => h("span.muted", null, text);
const meter = (part, whole) => h("span.meter", null, h("i", { style: `width:${(100 * part) / (whole || 1)}%` }));

export function partitions(data) {
  const replica = (set, name) => (set.in_sync.includes(name)
    ? h("span.chip.ok.name", null, name)
    : h("span.chip.problem.name", null, `${name} (${data.nodes[name] ? "catching up" : "down"})`));
  const state = (set) => {
    if (!set.leader || set.in_sync.length < data.minimum) return pill("problem", "Writes blocked");
    return set.in_sync.length < set.replicas.length ? pill("warning", "Under-replicated") : pill("ok", "In sync");
  };
  return card("Partitions", note(`${plural(data.count, "partition")}; a write needs ${data.minimum} in sync`),
    table(["Leader", "Partitions", "Replicas", "In sync", "State"], data.sets.map((set) => [
      null, named(set.leader || "–"), [meter(set.count, data.count), number(set.count)],
      set.replicas.map((name) => replica(set, name)), `${set.in_sync.length} of ${set.replicas.length}`, state(set),
    ])));
}

export function ring(data) {
  const colour = (index, node) => (node.up ? `var(--series-${index % COLOURS})` : "var(--line)");
  let at = 0;
  const arcs = data.nodes.map((node, index) => {
    const from = at;
    at += (360 * node.slots) / data.total;
    return `var(--surface) ${from}deg ${from + 1}deg, ${colour(index, node)} ${from + 1}deg ${at}deg`;
  });
  const picture = `background:conic-gradient(${[...arcs, `var(--line) ${at}deg`].join(",")})`;
  return card("Cache ring", note(`${plural(data.moving, "slot")} moving`),
    h("div.ring-layout", null,
      h("div.ring", { style: picture }, h("div", null, h("strong", null, number(data.total)), note("slots"))),
      table(["Node", "Address", "Slots", "Share", "State"], data.nodes.map((node, index) => [
        null, [h("i.swatch", { style: `background:${colour(index, node)}` }), named(node.name)], named(node.address || "–"),
        number(node.slots), `${((100 * node.slots) / data.total).toFixed(1)}%`, node.up ? pill("ok", "Up") : pill("problem", "Down"),
      ]))));
}

export function standby(data) {
  const most = Math.max(...data.replicas.map((one) => one.lag ?? 0));
  return card("Replicas", note(`A commit needs ${data.minimum} in sync`),
    table(["Replica", "Role", "State", "Lag"], data.replicas.map((one) => [
      `=${one.name}`, named(one.name), one.active ? "Active" : "Standby",
      one.in_sync ? pill("ok", "In sync") : pill("problem", one.up ? "Out of sync" : "Down"),
      one.lag == null ? note("not reported") : [meter(one.lag, most), plural(one.lag, "record")],
    ])));
}

export function voters(data) {
  const state = (one) => (one.problem
    ? [pill("problem", "Unreachable"), h("small.muted.name", null, one.problem)]
    : pill(one.leads ? "ok" : "idle", capital(one.state)));
  const value = (one, field) => (one[field] == null ? note("–") : named(one[field].toLocaleString("en")));
  return [
    h("div.title", { "data-key": "voters" }, h("h1", { tabindex: -1 }, "Voters")),
    data.findings.map((one) => h(`p.notice.${one.tone}.name`, null, one.text)),
    data.nodes.length > 0 && card("Built-in cluster", note(`${data.nodes.filter((one) => !one.problem).length} of ${data.nodes.length} up`),
      table(["Node", "State", "Role", "Term", "Applied", "Lag", "Version", "Address"], data.nodes.map((one) => [
        `=${one.name}`, named(one.name), state(one),
        ...["role", "term", "applied", "lag", "version", "address"].map((field) => value(one, field)),
      ]))),
  ];
}

const DEMO_STATES = {
  running: ["ok", "Running"], killed: ["problem", "Killed"], paused: ["warning", "Paused"], partitioned: ["warning", "Partitioned"],
};

export function demo(data) {
  const node = ({ name, state }) => {
    const button = (fault, label, key = fault) =>
      h("button", { "data-fault": fault, "data-node": name, "data-key": key, "aria-label": `${label} ${name}` }, label);
    const recover = { killed: "Restart", paused: "Continue", partitioned: "Reconnect" }[state];
    return h("li", { "data-key": name },
      h("div.who", null, h("strong", null, `Node ${name}`), pill(...DEMO_STATES[state])),
      h("div.buttons", null, recover
        ? button("recover", recover, { killed: "kill", paused: "pause", partitioned: "partition" }[state])
        : [button("kill", "Kill"), button("pause", "Pause"), button("partition", "Partition")]));
  };
  return h("section.demo", { "aria-label": "Demo controls" },
    h("p", null, h("strong", null, "Demo. "), "Three processes are running on this machine. Break the leader and watch another take over."),
    h("ul", null, data.map(node)),
    h("p.name", { id: "demo-error", role: "status" }, data.error));
}

export function share(data) {
  const most = Math.max(...data.workers.map((one) => one.owned));
  const keys = (count, names) => (count ? [number(count), " ", h("small.muted.name", null, names.join(", "))] : note("–"));
  const state = (one) => {
    if (one.silent) return pill("problem", "Not renewing");
    if (one.drained) return pill("warning", "Drained");
    return one.is_stopping ? pill("warning", "Stopping") : pill("ok", "Up");
  };
  return data.workers.length > 0 && card("Keys", null,
    table(["Worker", "Owned", "Failing", "Awaited", "Stuck", "State"], data.workers.map((one) => [
      null, named(one.name), [meter(one.owned, most), number(one.owned)], keys(one.failing, Object.keys(one.failing_keys)),
      keys(one.waiting, one.waiting_keys), keys(one.stuck, one.stuck_keys), state(one),
    ])));
}
