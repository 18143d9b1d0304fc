"""A candidate's name, what it says of itself and its own bytes, in one member's value."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from incumbent.engines.api import MEMBER_VALUE_BYTES_MAX, Entry
from incumbent.errors import InvalidInput
from incumbent.leadership.state.member_value import (
    MARK,
    TEXT_MARK,
    UNSAID,
    CandidateInfo,
    candidate_of,
    member_value,
    read_member,
)

NAMES = st.text(min_size=1, max_size=20).filter(lambda name: "\0" not in name and name.isprintable())
VALUES = st.one_of(
    st.binary(max_size=40),
    st.binary(max_size=40).map(lambda rest: MARK + rest),
    st.binary(max_size=40).map(lambda rest: TEXT_MARK + rest),
    st.binary(max_size=40).map(lambda rest: b"\0" + rest),
)
STANDINGS = st.builds(
    CandidateInfo,
    priority=st.integers(-5, 5),
    eligible=st.booleans(),
    tags=st.dictionaries(st.text(max_size=5), st.text(max_size=5), max_size=3),
    ready=st.text(max_size=5),
)


def entry(value: bytes, *, ours: bool = True) -> Entry:
    return Entry("m", 1, value, ours=ours)


@given(NAMES, VALUES, st.one_of(st.just(UNSAID), STANDINGS))
def test_whatever_is_written_is_read(name: str, value: bytes, info: CandidateInfo) -> None:
    written = entry(member_value(name, value, info))
    assert read_member(written) == (name, info, value)
    assert candidate_of(written) == name


def test_who_says_nothing_is_written_as_other_libraries_write() -> None:
    assert member_value("node-a", b"") == b"node-a"
    assert member_value("node-a", b"v") == b"node-a\0v"
    assert read_member(entry(b"etcdctl", ours=False)) == ("etcdctl", None, b"")


def test_what_a_newer_version_says_is_read_past() -> None:
    """Of a standing that cannot be read nothing is believed, and the caller's bytes are still found."""
    newer = b'{"priority":"high"}'
    value = b"a\0" + MARK + len(newer).to_bytes(2, "big") + newer + b"own"
    assert read_member(entry(value)) == ("a", UNSAID, b"own")
    more = b'{"priority":4,"mood":"good"}'
    value = b"a\0" + MARK + len(more).to_bytes(2, "big") + more
    assert read_member(entry(value)) == ("a", CandidateInfo(priority=4), b"")


def test_what_the_first_release_wrote_is_read_and_still_written() -> None:
    """Its followers and candidates read what is written here, while an upgrade goes on."""
    written = b'node-a\x00\xffincumbent\x01\x00\x0e{"priority":5}http://a'
    assert member_value("node-a", b"http://a", CandidateInfo(priority=5)) == written
    assert read_member(entry(written)) == ("node-a", CandidateInfo(priority=5), b"http://a")


def test_a_standing_that_is_text_is_read() -> None:
    written = 'node-a\0\x01incumbent\x020023{"priority":5,"tags":{"zone":"ü"}}http://a'.encode()
    assert read_member(entry(written)) == ("node-a", CandidateInfo(5, tags={"zone": "ü"}), b"http://a")
    damaged = b"node-a\0" + TEXT_MARK + b"size{}"
    assert read_member(entry(damaged)) == ("node-a", UNSAID, b"{}")


def test_what_does_not_fit_is_refused() -> None:
    room = MEMBER_VALUE_BYTES_MAX - len(b"a\0")
    member_value("a", bytes(room))
    with pytest.raises(InvalidInput, match=f"at most {room}"):
        member_value("a", bytes(room + 1))
    with pytest.raises(InvalidInput, match="tags"):
        member_value("a", b"", CandidateInfo(tags={"t": "x" * 5000}))


@pytest.mark.parametrize("info", [CandidateInfo(gives_up=True), CandidateInfo(since_ms=2**41)])
def test_a_plain_lock_stays_text_for_kazoo(info):
    encoded = member_value("a", b"", info)
    assert encoded.decode().startswith("a")
    assert read_member(SimpleNamespace(value=encoded, ours=True)) == ("a", info, b"")
