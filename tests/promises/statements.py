"""The numbered promises, one sentence each. A test that holds one names its number, and a planted fault turns such a test red."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

AREAS: Final[Mapping[str, Mapping[int, str]]] = {
    "Candidates": {
        1: "A candidate whose session ended never leads with it.",
        2: "A failed or cancelled campaign leaves nothing behind after one TTL.",
        3: "A request that is repeated because its answer was lost takes effect once.",
        4: "A cancelled campaign leaves no leadership behind.",
        5: "Elections with different names never affect each other; odd names work or are refused.",
        6: "A candidate that campaigns twice leads once at a time.",
        7: "After a loss the same object can campaign again, and gets a higher token.",
        8: "After a total outage a leader is elected within a bound.",
    },
    "Time": {
        9: "Steps of the wall clock change nothing.",
        10: "A lease counts from before its request was sent, so slow answers never cause two leaders.",
        11: "After a stop or suspend beyond the TTL, the first check reports the loss, without I/O.",
        12: "A renewal that is confirmed after the deadline does not restore leadership.",
        13: "The rest of a lease grows only by confirmed renewals, and never exceeds the TTL.",
        14: "Clocks that drift within the declared bound never cause two leaders; beyond it the fence protects.",
        15: "The leader's TTL decides when it may be replaced, not the next candidate's.",
        16: "The requested TTL is granted exactly, or refused.",
        17: "Without proof of death, a candidate waits a full TTL from when it first saw the leader.",
    },
    "Renewal": {
        18: "Temporary errors do not end a term. The engine's statement that it is over does, at once.",
        19: "After an unknown error the leader steps down in time, and never works without renewal.",
        20: "A blocked event loop ends a term only when renewals are late, with that reason.",
        21: "A callback that hangs does not stop renewals. If the leader's work has died, leadership is released.",
        22: "Renewals never overlap, and late answers to older ones are ignored.",
        23: "Renewals of many elections are spread over time.",
    },
    "Notification and cancellation": {
        24: "Each term starts once, then ends once.",
        25: "In one process a term's body starts only after the previous one has ended.",
        26: "Observers may receive quick changes merged, but always the latest state and every token.",
        27: "The body is cancelled before the lease can expire, and then ended by the configured force.",
        28: "Work in a thread can check for the end of the term without I/O.",
        29: "Closing ends everything in order and notifies all listeners.",
    },
    "Tokens and fences": {
        30: "The tokens of an election only rise, whatever restarts or changes.",
        31: "After a restore from an older backup no token is given out twice.",
        32: "Deleting the stored state by hand does not lower tokens.",
        33: "A fence that saw a token refuses every lower one, in one step with the write.",
        34: "A former leader's late write is refused. A new leader can raise the fence in advance.",
        35: "The tokens of all engines are compared by one rule, without overflow.",
    },
    "Observing": {
        36: "An observer that lost contact sees `UNKNOWN`, never a former leader.",
        37: "An observer never sees a token fall.",
        38: "A watch that lost its quorum or its history ends with an error.",
    },
    "Handing over": {
        39: "Leadership is renewed until the body has ended, and released only then.",
        40: "If the chosen successor is gone, the leader stays.",
        41: "A planned hand-over takes two round trips and the time of the callback.",
        42: "During a pause the leader stays, and no new leader starts.",
        43: "Preference elects only eligible candidates, and replaces a leader at most once in its delay.",
        44: "After an unclean loss the next leader starts no sooner than the release delay.",
    },
    "Engines": {
        45: "PostgreSQL: members lead in the order of their commits, and lost connections are noticed.",
        46: "Redis: a failover that lost the key never gives a fence a lower token.",
        47: "ZooKeeper: only acknowledged renewals count, and a session that ended stays over.",
        48: "etcd: a claim checks everything in its own step, and expired logins end no term.",
        49: "Kubernetes: conflicts lead to a new read, throttling is respected, deleting the Lease ends the term.",
        50: "Local: forks release nothing, reused pids and network file systems are detected, a reboot ends all sessions.",
    },
    "Raft": {
        51: "A voter sends nothing before what it rests on is durable, so a kill never causes two leaders.",
        52: "A voter that returns deposes no healthy leader. A leader that is cut off stops within an election timeout.",
        53: "While a leader is heard, votes are refused, unless that leader asked for them.",
        54: "A failed transfer ends after an election timeout, and proposals resume.",
        55: "A voter whose disk was wiped cannot vote under its former identity.",
        56: "A leader whose disk stalls steps down within a bound.",
        57: "Membership changes happen one at a time, survive changes of leaders, and never allow two majorities.",
        58: "A deposed leader ends no lease.",
        59: "A change of leaders never shortens a lease, and many of them keep no dead holder's lease alive.",
    },
    "Replicas": {
        60: "The next leader has every acknowledged record, or was forced to lead.",
        61: "Nothing is acknowledged while fewer replicas than the minimum have it.",
        62: "A change of the in-sync set that rests on an old epoch is refused.",
        63: "A replica that comes anew counts after it has caught up.",
        64: "Followers cut their logs by epochs, so no acknowledged record is lost.",
        65: "Partitions move back only to leaders in sync, in bounded batches.",
    },
    "Rings": {
        66: "All holders of one view compute the same owners, on every version and platform.",
        67: "While keys move between nodes, no key is served by two of them.",
        68: "Adding or removing a node moves about its own share of the keys.",
    },
    "Standbys": {
        69: "A standby that lacks orders, or has another state, does not take over without force.",
        70: "After a takeover every output appears exactly once.",
        71: "A new active replica has applied every acknowledged order before its first output.",
    },
    "Processes": {
        72: "`incumbent run`: the program's whole process tree is dead before another host begins, also if the supervisor is killed or stopped.",
        73: "`incumbent run`: exit code, signals and terminal are the program's. A stop while waiting leaves no candidate.",
        74: "`incumbent run`: the program has its token before its first instruction, and the token's file is replaced in one step.",
        75: "A forked child never leads, and does not disturb its parent.",
        76: "The end of the interpreter releases leadership or lets the lease expire, and never hangs.",
        77: "Input from the network never runs code, and never stops a node.",
    },
    "Frameworks": {
        78: "A scheduler of APScheduler or Celery begins each tick at most once over all hosts. A new leader reports one that a crash may have lost.",
        79: "Traffic of a Kubernetes Service that went to a new leader never goes back to an earlier one.",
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
