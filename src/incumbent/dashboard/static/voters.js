// The voters of the built-in cluster.
import { capital, card, h, named, pill, prose, table } from "./dom.js";

const note = (text) => h("span.muted", null, text);

export function voters(data) {
  const state = (one) => (one.problem
    ? [pill("problem", "Unreachable"), h("small.muted.name", null, one.problem)]
    : pill(one.leads ? "ok" : "idle", capital(one.state.replaceAll("_", "-"))));
  const value = (one, field) => (one[field] == null ? note("–") : named(one[field].toLocaleString("en")));
  return [
    h("div.title", { "data-key": "voters" }, h("h1", { tabindex: -1 }, "Voters")),
    data.findings.map((one) => h(`p.notice.${one.tone}.name`, null, prose(one.text))),
    data.nodes.length > 0 && card("Built-in cluster", note(`${data.nodes.filter((one) => !one.problem).length} of ${data.nodes.length} up`),
      table(["Node", "State", "Role", "Term", "Applied", "Lag", "Version", "Address"], data.nodes.map((one) => [
        `=${one.name}`, named(one.name), state(one),
        ...["role", "term", "applied", "lag", "version", "address"].map((field) => value(one, field)),
      ]))),
  ];
}
