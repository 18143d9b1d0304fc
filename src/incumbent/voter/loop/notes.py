"""Notes of what happened in a voter: the newest ones for `status`, and a log line for each, at a limited rate."""

import logging
from collections import Counter, deque
from collections.abc import Iterable
from typing import Any, Final

from incumbent.consensus.api import Note, ReplicaRefusedReason
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.protocols import protocol_named
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.ports import Clock
from incumbent.text import get_logger

logger: Final = get_logger("incumbent")

NOTES_KEPT_MAX: Final = 256
NOTES_LOGGED_PER_SECOND_MAX: Final = 20
_SECOND_NS: Final = 1_000_000_000
NETWORK_MEANINGS: Final = {
    "network_connected": "connected to the peer",
    "network_unreachable": "cannot reach the peer; check that it is running and that its address is correct",
    "network_lost": "the peer's connection closed unexpectedly; check whether it is still running",
    "network_refused_here": "rejected a connection with the peer; compare the settings of both nodes",
    "network_refused_there": "the peer rejected this node's connection; compare the settings of both nodes",
    "network_refused_stranger": "rejected a connection during its handshake; if the host is yours, check its settings",
    "network_cannot_accept": "cannot accept new connections; check the limit on open files",
}
"""The transport's notes. Those of a protocol carry their own meanings."""


class Notes:
    """The notes of one voter, the newest last. All are counted. If the log leaves some out, it says how many."""

    def __init__(self, node: str, clock: Clock, protocol: str = DEFAULT_PROTOCOL) -> None:
        codes: Any = protocol_named(protocol).notes
        self._meanings = NETWORK_MEANINGS | {code.value: getattr(code, "meaning", "") for code in codes}
        self.counts: Counter[str] = Counter()
        self._node = node
        self._clock = clock
        self._kept: deque[Note] = deque(maxlen=NOTES_KEPT_MAX)
        self._second = 0
        self._logged = 0
        self._left_out = 0

    def recent(self) -> tuple[Note, ...]:
        return tuple(self._kept)

    def add(self, notes: Iterable[Note]) -> None:
        for note in notes:
            self._kept.append(note)
            self.counts[note.code] += 1
            level = _level_of(note)
            if logger.isEnabledFor(level):
                self._log(note, level)

    def _log(self, note: Note, level: int) -> None:
        second = self._clock.now_ns() // _SECOND_NS
        if second != self._second:
            if self._left_out:
                logger.info(
                    'node=%s notes_left_out=%d msg="some notes were not logged, to limit the rate"',
                    self._node,
                    self._left_out,
                )
            self._second, self._logged, self._left_out = second, 0, 0
        if self._logged >= NOTES_LOGGED_PER_SECOND_MAX:
            self._left_out += 1
            return
        self._logged += 1
        meaning = self._meanings.get(note.code)
        sentence = f' msg="{meaning}"' if meaning else ""
        logger.log(level, "node=%s note=%s%s%s", self._node, note.code, _Facts(note), sentence)


def _level_of(note: Note) -> int:
    """A follower rejects each request of a client that is looking for the leader. That is routine, and would hide the other notes."""
    is_rejection = note.code in (NoteCode.PROPOSAL_REFUSED, NoteCode.READ_REFUSED)
    is_redirection = is_rejection and note.facts.get("why") == ReplicaRefusedReason.NOT_LEADER.value
    return logging.DEBUG if is_redirection else logging.INFO


class _Facts:
    """Formats the facts only if a log handler needs the line."""

    def __init__(self, note: Note) -> None:
        self._note = note

    def __str__(self) -> str:
        return "".join(f" {name}={value!r}" for name, value in self._note.facts.items())
