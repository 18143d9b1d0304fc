// The page of one semaphore, with all its slots and waiters.
import { card, h, named, number, pill, table } from "./dom.js";
import { link, since } from "./list.js";
import { freeButton, holderPill, waiterNote } from "./lock.js";
import { waited } from "./locks.js";
import { changesCard, facts, member, title } from "./page.js";
import { slots } from "./semaphores.js";

export function semaphore(data, _query, now, status) {
  const { row } = data;
  const slot = ({ row: part, holder, token }) => [
    `=${part.name}`,
    link(part.name),
    holder ? [named(holder.name), " ", holderPill(part, holder), " ", freeButton(status, part.name, holder, token)] : pill(part.state, part.label),
    (holder && since(part.since, now)) || "–",
  ];
  const more = row.waiters - data.waiters.length;
  return [
    title(row.name, row),
    facts({
      Slots: slots(row),
      "Longest hold": since(row.since, now),
      "Longest wait": waited(row.waited_since, now),
      Waiters: number(row.waiters),
    }),
    data.slots.length > 0 && card("Slots", null, table(["Slot", "Holder", "Held for"], data.slots.map(slot))),
    card("Waiters", link(`${row.name}/queue`),
      h("ol.queue", null, data.waiters.map((one) => member(one, waiterNote(one, now)))),
      more > 0 && h("p.empty", null, `${more} more are waiting.`),
      !row.waiters && h("p.empty", null, "Nobody waits for a slot.")),
    changesCard(data),
  ];
}
