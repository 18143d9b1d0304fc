// The buttons that inject the demo's faults.
import { h, pill } from "./dom.js";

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
