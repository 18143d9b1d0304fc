"""Notes: kept in a bounded ring, logged at a bounded rate, and the log says what it leaves out."""

import inspect
import logging
import re

import pytest

from incumbent.consensus.api import Note, ReplicaRefusedReason
from incumbent.consensus.leader_log.notes import NoteCode
from incumbent.consensus.protocols import PROTOCOLS, protocol_named
from incumbent.voter.loop.notes import NETWORK_MEANINGS, NOTES_KEPT_MAX, NOTES_LOGGED_PER_SECOND_MAX, Notes
from incumbent.voter.transport import network

SECOND_NS = 1_000_000_000


class StillClock:
    def __init__(self) -> None:
        self.ns = 5 * SECOND_NS

    def now_ns(self) -> int:
        return self.ns


def test_a_note_is_one_line_with_its_facts(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "incumbent")
    Notes("a", StillClock()).add([Note("vote_granted", {"term": 3, "to": "b"})])
    meaning = NoteCode.VOTE_GRANTED.meaning
    assert caplog.messages == [f"node=a note=vote_granted term=3 to='b' msg=\"{meaning}\""]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_every_code_is_logged_with_a_sentence(caplog: pytest.LogCaptureFixture, protocol: str) -> None:
    caplog.set_level(logging.INFO, "incumbent")
    source = inspect.getsource(network)
    of_links = re.findall(r'_note\(link, "(\w+)"', source)
    of_network = {*re.findall(r'Note\("(\w+)"', source), *(f"network_{code}" for code in of_links)}
    assert of_network == set(NETWORK_MEANINGS)
    for code in (*of_network, *map(str, protocol_named(protocol).notes)):
        Notes("a", StillClock(), protocol).add([Note(code, {})])
        assert re.fullmatch(f'node=a note={code} msg="[^"]+"', caplog.messages[-1])


@pytest.mark.parametrize("code", [NoteCode.READ_REFUSED, NoteCode.PROPOSAL_REFUSED])
def test_requests_to_a_follower_are_counted_but_leave_the_log_to_other_notes(caplog, code):
    caplog.set_level(logging.INFO, "incumbent")
    notes = Notes("a", StillClock())
    redirection = Note(code, {"why": ReplicaRefusedReason.NOT_LEADER.value})
    notes.add([redirection] * 100)
    notes.add([Note(code, {"why": ReplicaRefusedReason.OVERLOADED.value})])
    (line,) = caplog.messages
    assert "overloaded" in line
    assert notes.counts[code] == 101
    caplog.set_level(logging.DEBUG, "incumbent")
    notes.add([redirection])
    assert "not_leader" in caplog.messages[-1]


def test_a_flood_is_counted_cut_and_owned_up_to(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "incumbent")
    clock = StillClock()
    notes = Notes("a", clock)
    notes.add(Note("n", {"number": number}) for number in range(1000))
    assert len(caplog.messages) == NOTES_LOGGED_PER_SECOND_MAX
    assert notes.counts["n"] == 1000
    assert [note.facts["number"] for note in notes.recent()] == list(range(1000 - NOTES_KEPT_MAX, 1000))
    clock.ns += SECOND_NS
    notes.add([Note("m", {})])
    left_out = 1000 - NOTES_LOGGED_PER_SECOND_MAX
    assert caplog.messages[-2].startswith(f"node=a notes_left_out={left_out} ")
    assert caplog.messages[-1] == "node=a note=m"
