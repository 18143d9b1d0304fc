"""The numbered promises, one sentence each. A test that holds one names its number, and a planted fault turns such a test red."""

from collections.abc import Mapping
from typing import Final

AREAS: Final[Mapping[str, Mapping[int, str]]] = {
    "Candidates": {
        1: "A candidate never leads with a session that has ended.",
        2: "A failed or cancelled campaign leaves nothing behind after one TTL.",
        3: "A request that is retried because its response was lost takes effect once.",
        4: "A cancelled campaign leaves no leadership behind.",
        5: "Elections with different names never affect each other. Unusual names either work or are rejected.",
        6: "A candidate that campaigns twice holds only one term at a time.",
        7: "After losing leadership, the same object can campaign again, and gets a higher token.",
        8: "After a total outage, a leader is elected within a bounded time.",
    },
    "Time": {
        9: "Jumps in the wall clock have no effect.",
        10: "A lease is measured from before its request was sent, so slow responses never cause two leaders.",
        11: "After a pause or suspend longer than the TTL, the first check reports the loss, without I/O.",
        12: "A renewal that is confirmed after the deadline does not restore leadership.",
        13: "The time left on a lease grows only through confirmed renewals, and never exceeds the TTL.",
        14: "Clock drift within the declared bound never causes two leaders. Beyond it, the fence protects the resource.",
        15: "The leader's TTL, not the next candidate's, determines when it may be replaced.",
        16: "The requested TTL is either granted exactly or rejected.",
        17: "Without proof that the leader has died, a candidate waits a full TTL from when a client first saw the leader.",
    },
    "Renewal": {
        18: "Temporary errors do not end a term. If the engine reports that the term is over, it ends immediately.",
        19: "After an unknown error, the leader steps down in time, and never works without renewing its lease.",
        20: "A blocked event loop ends a term only if it makes renewals late, and that is reported as the reason.",
        21: "A callback that hangs does not stop renewals. If the leader's work has died, leadership is released.",
        22: "Renewals never overlap, and late responses to older ones are ignored.",
        23: "Renewals of many elections are spread over time.",
    },
    "Notification and cancellation": {
        24: "Each term starts once, then ends once.",
        25: "Within one process, a term's work starts only after the previous term's work has ended.",
        26: "Rapid changes may be merged for an observer, but it always receives the latest state and every token.",
        27: "The work is cancelled before the lease can expire, and is then stopped by force as configured.",
        28: "Work in a thread can check for the end of the term without I/O.",
        29: "Closing shuts everything down in order and notifies all listeners.",
    },
    "Tokens and fences": {
        30: "An election's tokens only increase, across all restarts and changes.",
        31: "After a restore from an older backup, no token is issued twice.",
        32: "Deleting the stored state by hand does not lower tokens.",
        33: "A fence that has seen a token rejects every lower one, atomically with the write.",
        34: "A former leader's late write is rejected. A new leader can raise the fence in advance.",
        35: "The tokens of all engines are compared by one rule, without overflow.",
    },
    "Observing": {
        36: "An observer that has lost contact sees `UNKNOWN`, never a former leader.",
        37: "An observer never sees a token decrease.",
        38: "A watch that has lost its quorum or its history ends with an error.",
    },
    "Handover": {
        39: "Leadership is renewed until the work has ended, and only then released.",
        40: "If the chosen successor is gone, the current leader continues.",
        41: "A planned handover takes two round trips plus the time of the callback.",
        42: "While an election is paused, the current leader continues, and no new leader starts.",
        43: "A preference elects only eligible candidates, and replaces a leader at most once per delay period.",
        44: "After an unclean loss of leadership, the next leader waits for at least the release delay.",
    },
    "Engines": {
        45: "PostgreSQL: members lead in the order of their commits, and lost connections are detected.",
        46: "Redis: a failover that loses the key never causes a fence to receive a lower token.",
        47: "ZooKeeper: only acknowledged renewals extend a lease, and a session that has ended never resumes.",
        48: "etcd: a claim checks all its conditions atomically, and expired authentication does not end a term.",
        49: "Kubernetes: a conflict causes a new read, throttling is respected, and deleting the Lease ends the term.",
        50: "Local: a fork releases nothing, reused PIDs and network file systems are detected, and a reboot ends all sessions.",
    },
    "Raft": {
        51: "A voter sends a message only after the state that it depends on is durable, so a kill never causes two leaders.",
        52: "A voter that rejoins does not depose a healthy leader. A partitioned leader steps down within an election timeout.",
        53: "A voter that is in contact with a leader rejects vote requests, unless that leader initiated them.",
        54: "A failed transfer ends after an election timeout, and proposals resume.",
        55: "A voter whose disk was wiped cannot vote under its former identity.",
        56: "A leader whose disk stalls steps down within a bounded time.",
        57: "Membership changes happen one at a time, survive leader changes, and never allow two majorities.",
        58: "A deposed leader does not end any lease.",
        59: "A leader change never shortens a lease, and repeated changes do not keep a dead holder's lease alive.",
    },
    "Replicas": {
        60: "The next leader has every acknowledged record, unless it was forced to lead.",
        61: "Nothing is acknowledged while fewer replicas than the minimum have it.",
        62: "A change of the in-sync set that is based on an old epoch is rejected.",
        63: "A replica that joins or rejoins is counted only after it has caught up.",
        64: "Followers truncate their logs by epoch, so no acknowledged record is lost.",
        65: "Partitions move back only to leaders that are in sync, in bounded batches.",
    },
    "Rings": {
        66: "All nodes with the same view compute the same owners, on every version and platform.",
        67: "While keys move between nodes, no key is served by two of them.",
        68: "Adding or removing a node moves roughly that node's share of the keys.",
    },
    "Standbys": {
        69: "A standby that is missing commands, or whose state was found to differ, does not take over unless it is forced to. "
        "Outputs are compared with the acknowledged ones each second and at each start. Dumps other than pickles are compared "
        "when the active replica takes one, and count as different if enough other replicas agree.",
        70: "After a takeover, every output appears exactly once.",
        71: "A new active replica has applied every acknowledged command before its first output.",
    },
    "Processes": {
        72: "`incumbent run`: the program's whole process tree is dead before another host starts, even if the supervisor is killed or paused.",
        73: "`incumbent run`: the exit code, signals and terminal belong to the program. Stopping it while it waits leaves no candidate behind.",
        74: "`incumbent run`: the program has its token before its first instruction, and the token file is replaced atomically.",
        75: "A forked child never leads, and does not disturb its parent.",
        76: "When the interpreter exits, it releases leadership or lets the lease expire, and never hangs.",
        77: "Input from the network never runs code, and never stops a node.",
    },
    "Frameworks": {
        78: "An APScheduler or Celery scheduler starts each tick at most once across all hosts. A new leader reports a tick that a crash may have lost.",
        79: "Once a Kubernetes Service has sent traffic to a new leader, it never sends it to an earlier one again.",
    },
    "Progress": {
        80: "While the engine is reachable and a healthy, eligible candidate exists, work resumes within twice the sum of TTL and release delay, plus 15 s. This includes short-lived clients.",
    },
}
PROMISES: Final[Mapping[int, str]] = {
    number: words for promises in AREAS.values() for number, words in promises.items()
}

ENGINE_BY_ENGINE: Final = (*range(1, 30), 39, 75, 76)
"""Promises of leadership: each has tests on each engine that leadership's stories are run on, or a reason why not."""
ELSEWHERE: Final[Mapping[int, str]] = {
    9: "the voters' core takes time as an argument, and the test of layers keeps every other clock out",
    11: "the first check asks no engine",
    14: "real clocks cannot be made to drift: simulated, above every engine",
    23: "one keeper renews for every engine, and is tested above them",
    76: "the end of an interpreter asks no engine",
}
