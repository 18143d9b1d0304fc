"""Create the cluster of a story, and describe its nodes."""

from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import Any, Final

from msgspec.structs import replace

from incumbent.consensus.api import DurableRecord, LogEntry, Membership, ReplicaLimits, Timing
from incumbent.consensus.paxos.values import write_tag
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL, Index, NodeId, Term
from tests.sim.stories import words
from tests.sim.stories.arguments import Arguments, duration_ns, number, pairs
from tests.sim.stories.cluster import StoryCluster
from tests.sim.stories.node import StoryNode, StorySetup

SECTIONS: Final = ("protocol", "learners", "witnesses", "logs", "terms", "priorities", "limits", "timing")


def cluster(story: StoryCluster, arguments: Arguments) -> None:
    if story.terms is not None:
        raise InvalidInput("command", "there is a cluster already", "a story has one")
    found = arguments.sections("voters", SECTIONS)
    members = [frozenset(map(NodeId, found.get(group, ()))) for group in ("voters", "learners", "witnesses")]
    membership = Membership(members[0], learners=members[1], witnesses=members[2])
    fault = membership.faults()
    if fault is not None:
        raise InvalidInput("command", fault, "name the voters first")
    logs, terms, priorities = (_of_nodes(name, found, membership) for name in ("logs", "terms", "priorities"))
    limits = _with(ReplicaLimits(), {n: number(v) for n, v in pairs(found.get("limits", ())).items()})
    timing = _with(Timing(), {f"{n}_ns": duration_ns(v) for n, v in pairs(found.get("timing", ())).items()})
    protocol = " ".join(found.get("protocol", [DEFAULT_PROTOCOL]))
    protocol_named(protocol)
    story.terms = StorySetup(membership, timing, limits, protocol)
    for name in found["voters"] + found.get("learners", []):
        node = story.add(name, priority=number(priorities.get(name, "0")))
        _fill(node, logs.get(name), terms.get(name))
        _start(story, node)


def _of_nodes(section: str, found: Mapping[str, list[str]], membership: Membership) -> dict[str, str]:
    values = pairs(found.get(section, ()))
    strangers = sorted(values.keys() - membership.everyone)
    if strangers:
        raise InvalidInput("command", f"{section} of {strangers[0]!r}, which is not a member", "name members")
    return values


def _with[T: (ReplicaLimits, Timing)](defaults: T, values: dict[str, int]) -> T:
    present = {field.name: getattr(defaults, field.name) for field in fields(defaults)}
    unknown = sorted(values.keys() - present.keys())
    if unknown:
        names = ", ".join(name.removesuffix("_ns") for name in present)
        raise InvalidInput("command", f"there is no {unknown[0].removesuffix('_ns')!r}", f"one of {names}")
    changed: dict[str, Any] = present | values
    return type(defaults)(**changed)


def _fill(node: StoryNode, log: str | None, term: str | None) -> None:
    """Fill the disk as an earlier run of the node would have left it."""
    terms = [number(text) for text in log.split(",")] if log else []
    entries = [LogEntry(Index(at), Term(of), b"old") for at, of in enumerate(terms, start=1)]
    if node.terms.protocol == "paxos":
        before = [0, *terms]
        entries = [
            replace(entry, tag=write_tag(entry.term, Term(before[at]))) for at, entry in enumerate(entries)
        ]
    last = number(term) if term else max(terms, default=0)
    hard_state = protocol_named(node.terms.protocol).hard_state_at(Term(last))
    node.disk.apply(DurableRecord(hard_state=hard_state, entries=entries))


def join(story: StoryCluster, arguments: Arguments) -> None:
    name = arguments.take("a node")
    arguments.end()
    if name in story.nodes:
        raise InvalidInput("command", f"{name} is there already", "give the new node a name of its own")
    _start(story, story.add(name))


def _start(story: StoryCluster, node: StoryNode) -> None:
    """The start of a new follower is not part of the trace."""
    node.start(story.now_ns)
    node.duties(story.send)


def of_node(node: StoryNode) -> str:
    """One node in one line."""
    if node.replica is None:
        return f"{node.me}: down; on disk: {_of_disk(node)}"
    state, status = node.replica.state, node.replica.status()
    role = f"{status.role.value} in {status.term}"
    if status.serving:
        role += ", serving"
    elif status.leader not in (None, node.me):
        role += f" of {status.leader}"
    parts = [role, _of_log(state.log.between(1, status.last_index), status.first_index)]
    parts.append(f"commit {status.commit}")
    if status.applied != status.commit:
        parts.append(f"applied {status.applied}")
    if node.outstanding is not None:
        parts.append(f"durable to {state.log.stable}")
    if status.membership != node.terms.membership:
        parts.append(words.of_membership(status.membership))
    return f"{node.me}: {'; '.join(parts)}"


def _of_disk(node: StoryNode) -> str:
    hard = words.of_hard_state(node.hard_state(node.disk.hard_state))
    entries = [node.disk.entries[index] for index in sorted(node.disk.entries)]
    return f"{hard}; {_of_log(entries, node.disk.first_index)}"


def _of_log(entries: Iterable[LogEntry], first: int) -> str:
    """The terms of the entries, in order."""
    terms = " ".join(str(entry.term) for entry in entries)
    begin = f"log from {first}" if first > 1 else "log"
    return f"{begin}: {terms or 'empty'}"
