// The parts of an election's page that show the system built on it.
import { card, h, named, number, pill, plural, table } from "./dom.js";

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
