"""Reads what producers and consumers wrote down, and says what is wrong. It shares no code with the brokers.

A history is one JSON object a line. Every message is another one::

    {"event": "sent", "client": "p1", "partition": 3, "message": "p1-17"}                            before it leaves
    {"event": "acknowledged", "client": "p1", "partition": 3, "message": "p1-17", "offset": 40}      -1: not known
    {"event": "read", "client": "c1", "partition": 3, "message": "p1-17", "offset": 40}
    {"event": "complete", "client": "c2", "partition": 3, "offset": 41}       this reader began at 0 and read all below
"""

import json
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final

FINDINGS_MAX: Final = 20


@dataclass
class MessageLogVerdict:
    acknowledged: int = 0
    read: int = 0
    wrong: list[str] = field(default_factory=list)  # the first FINDINGS_MAX

    def find(self, what: str) -> None:
        if len(self.wrong) < FINDINGS_MAX:
            self.wrong.append(what)


class PartitionHistory:
    """What all clients say of one partition."""

    def __init__(self, number: int, verdict: MessageLogVerdict) -> None:
        self._name = f"partition {number}"
        self._verdict = verdict
        self._sent = set[str]()
        self._acknowledged = dict[str, int]()  # message -> offset
        self._messages = dict[int, str]()  # offset -> message
        self._offsets = dict[str, int]()  # the other way round
        self._last = dict[tuple[str, str], int]()  # event and client -> offset
        self._read = defaultdict[str, set[str]](set)  # client -> messages
        self._complete = dict[str, int]()  # client -> up to where

    def take(self, event: str, client: str, message: str = "", offset: int = -1) -> None:
        match event:
            case "sent":
                self._sent.add(message)
            case "acknowledged":
                self._acknowledged[message] = offset
                if offset >= 0:
                    self._see(event, client, message, offset)
            case "read":
                self._read[client].add(message)
                self._see(event, client, message, offset)
            case "complete":
                self._complete[client] = offset
            case _:
                self._verdict.find(f"{self._name}: {client} reported the unknown event {event!r}")

    def _see(self, event: str, client: str, message: str, offset: int) -> None:
        """Somebody says that `message` is at `offset`."""
        find, name = self._verdict.find, self._name
        if (before := self._messages.setdefault(offset, message)) != message:
            find(f"{name}: offset {offset} is {before}, and {message} for {client}")
        if (other := self._offsets.setdefault(message, offset)) != offset:
            find(f"{name}: {message} is doubled, at {other} and {offset}")
        if (last := self._last.get((event, client), -1)) >= offset:
            find(f"{name}: {client} has {event} {offset} after {last}")
        self._last[event, client] = offset

    def judge(self) -> None:
        """Once all histories were taken."""
        find, name = self._verdict.find, self._name
        self._verdict.acknowledged += len(self._acknowledged)
        self._verdict.read += sum(map(len, self._read.values()))
        for message in self._offsets.keys() - self._sent:
            find(f"{name}: {message} was never sent")
        if self._acknowledged and not self._complete:
            find(f"{name}: nobody read it from its beginning to its end")
        for client, end in self._complete.items():
            for message, offset in self._acknowledged.items():
                if offset >= end:
                    find(f"{name}: {client} read up to {end}, and {message} was acknowledged at {offset}")
                elif message not in self._read[client]:
                    find(f"{name}: {message} was acknowledged at {offset}, and {client} does not find it")


def judge(lines: Iterable[str]) -> MessageLogVerdict:
    """`lines`: of all clients; each client's own in their order."""
    verdict = MessageLogVerdict()
    partitions = dict[int, PartitionHistory]()
    for line in lines:
        event: dict[str, Any] = json.loads(line)
        number = event.pop("partition")
        partitions.setdefault(number, PartitionHistory(number, verdict)).take(**event)
    for partition in partitions.values():
        partition.judge()
    return verdict
