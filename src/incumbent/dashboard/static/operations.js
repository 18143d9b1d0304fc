// The dialog that asks for a reason and then changes an election.
const element = (id) => document.getElementById(id);
const TEXTS = {
  pause: ["Pause", "No new leader starts until you resume. The current leader continues."],
  resume: ["Resume", "Candidates can become the leader again."],
  drain: ["Drain", "No candidate with this name, or on this host, can lead until you undrain it. If one leads now, it stops."],
  undrain: ["Undrain", "Candidates with this name, or on this host, can lead again."],
  evict: ["Force out", "The next candidate starts while the stuck work may still be running, so both may work at the same time. "
    + "Only fencing tokens keep their writes apart. It is safer to kill the stuck process."],
  handover: ["Hand over", "The successor warms up, and then the leader steps down."],
};
let request = null;

// Resolves to {ok, text}. A lost response is an unknown outcome, not a failure.
export async function post(path, body) {
  try {
    const url = new URL(path, location.origin + location.pathname);
    const response = await fetch(url, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
    return await response.json();
  } catch {
    return { ok: false, text: "The dashboard's server did not respond. The change may or may not have happened." };
  }
}

export function ask(election, verb, candidate) {
  const [label, effect] = TEXTS[verb];
  request = { election, verb, candidate };
  const to = verb === "handover" ? "to " : "";
  element("dialog-title").textContent = candidate == null ? `${label} ${election}` : `${label} ${to}${candidate}`;
  element("dialog-effect").textContent = effect;
  element("dialog-result").textContent = "";
  element("confirm").textContent = label;
  element("confirm").disabled = false;
  element("reason").value = "";
  element("dialog").showModal();
}

element("cancel").addEventListener("click", () => element("dialog").close());
element("operation").addEventListener("submit", async (event) => {
  event.preventDefault();
  const sent = request;
  element("confirm").disabled = true;
  element("dialog-result").textContent = "Waiting for the result…";
  const result = await post("api/operations", { ...sent, reason: element("reason").value });
  if (request !== sent) return;
  element("confirm").disabled = false;
  element("dialog-result").textContent = result.text;
  // Any other text has a warning or explains why nothing changed, so it stays on the screen.
  if (result.text === "done") element("dialog").close();
});
