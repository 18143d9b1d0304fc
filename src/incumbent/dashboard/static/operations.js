// The dialog that says what a change covers, asks for a reason, and sends it.
import { h, named, prose, update } from "./dom.js";
import { focusTrail, restoreFocus } from "./focus.js";

export const NOT_COVERED = "A drain doesn't cover names that are created later or that this dashboard doesn't show, "
  + "candidates that set another name, work that was forced out, locks, semaphores, memberships, partitions, standbys, rings or caches.";
const OVERLAP = "Only fencing tokens keep their writes apart. It is safer to kill the stuck process.";
const ELSEWHERE = "To switch the host off, drain it everywhere from its page under Hosts.";

// Each has the verb to send, the button's label, and a function for the title and the effect.
const ACTIONS = {
  pause: ["pause", "Pause", ({ election }) => [`Pause ${election}`,
    "No new leader starts in this election until you resume it. The current leader continues, and so do its jobs."]],
  resume: ["resume", "Resume", ({ election }) => [`Resume ${election}`, "Candidates can become the leader of this election again."]],
  pauseLock: ["pause", "Pause", ({ election }) => [`Pause ${election}`,
    "Nobody else acquires this lock until you resume it. The current holder keeps it."]],
  resumeLock: ["resume", "Resume", ({ election }) => [`Resume ${election}`, "This lock can be acquired again."]],
  handover: ["handover", "Hand over", ({ election, candidate }) => [`Hand over ${election}${candidate == null ? "" : ` to ${candidate}`}`,
    "The successor warms up, and then the leader steps down in this election. It can lead again later."]],
  drain: ["drain", "Drain", ({ election, candidate }) => [`Drain ${candidate}`,
    `This covers only the candidate with this name, and only ${election}. It steps down, and can't lead there until you undrain it. `
    + `Other processes on its host still can. ${ELSEWHERE}`]],
  drainHost: ["drain", "Drain host", ({ election, candidate }) => [`Drain ${candidate} in ${election}`,
    `This covers only ${election}. Processes on this host step down, and can't lead there until you undrain it, even after a restart. `
    + `The host keeps leading other elections. ${ELSEWHERE}`]],
  undrain: ["undrain", "Undrain", ({ election, candidate }) => [`Undrain ${candidate}`,
    `This covers only ${election}. Drains of other names stay.`]],
  drainEverywhere: ["drain", "Drain everywhere", ({ candidate }) => [`Drain ${candidate} everywhere`,
    "It steps down in all elections, schedules and shares, even those without a successor, and can't lead until you undrain it. "
    + `A running job only gets its grace period. ${NOT_COVERED}`]],
  undrainEverywhere: ["undrain", "Undrain everywhere", ({ candidate }) => [`Undrain ${candidate} everywhere`,
    "This removes its drains from all elections, schedules and shares, including those that were set one by one. "
    + "Leadership doesn't return to it by itself."]],
  release: ["release", "Ask to release", ({ election, candidate }) => [`Ask ${candidate} to release ${election}`,
    "This ends only the current hold. Its work is told to stop, so it may stay incomplete. The lock is free once it has stopped. "
    + "The process can acquire the lock again."]],
  evictHolder: ["evict", "Force out", ({ election, candidate }) => [`Force ${candidate} out of ${election}`,
    `This ends only the current hold. The lock becomes free while the stuck work may still be running, so there can be two holders. ${OVERLAP}`]],
  evict: ["evict", "Force out", ({ election, candidate }) => [`Force ${candidate} out of ${election}`,
    `This ends only the current term. The next candidate starts while the stuck work may still be running, so both may work at the same time. ${OVERLAP}`]],
};
const element = (id) => document.getElementById(id);
let request = null;
let opener = [];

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

export function ask({ action, election = null, candidate, token }) {
  const [verb, label, describe] = ACTIONS[action];
  request = { election, verb, candidate, token };
  opener = focusTrail();
  const [title, effect] = describe(request);
  update(element("dialog-title"), named(title));
  update(element("dialog-effect"), named(effect));
  update(element("dialog-result"));
  element("confirm").textContent = label;
  element("confirm").disabled = false;
  element("reason").value = "";
  element("dialog").showModal();
}

element("cancel").addEventListener("click", () => element("dialog").close());
element("dialog").addEventListener("close", () => restoreFocus(opener));
element("operation").addEventListener("submit", async (event) => {
  event.preventDefault();
  const sent = request;
  element("reason").focus(); // a disabled button would lose the focus
  element("confirm").disabled = true;
  update(element("dialog-result"), "Waiting for the result…");
  const result = await post("api/operations", { ...sent, reason: element("reason").value });
  if (request !== sent) return;
  element("confirm").disabled = false;
  update(element("dialog-result"), result.text.split("\n").map((line) => h("p.name", null, prose(line))));
  // Any other text has a warning or explains why nothing changed, so it stays on the screen.
  if (result.text === "done") element("dialog").close();
});
