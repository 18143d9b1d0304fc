"""What a `zookeeper://` URL may say, how names become nodes, and what no queue may hold."""

import msgspec
import pytest

from incumbent.engines.zookeeper.history import ZooKeeperHistory
from incumbent.engines.zookeeper.layout import (
    SEQUENCE_MAX,
    NodePaths,
    escape,
    member_prefix,
    queue,
    read_member,
)
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.settings import QueueLayout, ZooKeeperSettings, parse
from incumbent.engines.zookeeper.store import ZooKeeperStore
from incumbent.errors import IncarnationChanged, InvalidInput, Unsupported

SESSION = 0xFEDC_BA98_7654_3210


def test_an_url_is_read() -> None:
    place = parse("zookeeper://app:pw%40x@one,two:99,[::1]:7/services/x/?layout=curator")
    assert place == ZooKeeperSettings(
        (("one", 2181), ("two", 99), ("::1", 7)), "/services/x", QueueLayout.CURATOR, "app:pw@x"
    )
    assert "pw@x" not in repr(place)
    assert parse("zookeeper://h/").root == parse("zookeeper://h").root == "/incumbent"


@pytest.mark.parametrize(
    ("url", "field"),
    [
        ("zookeeper:///services", "url"),
        ("zookeeper://user@h/x", "url"),
        ("zookeeper://h/a//b", "url"),
        ("zookeeper://h/../b", "url"),
        ("zookeeper://h/zookeeper/x", "url"),
        (f"zookeeper://h/{'x' * 600}", "url"),
        ("zookeeper://h/x?layuot=kazoo", "url"),
        ("zookeeper://h/x?layout=etcd", "layout"),
        ("zookeeper://h/x?tls_key=/k", "tls_certificate"),
        ("zookeeper://h/x?tls_ca=", "tls_ca"),
        ("zookeeper://h/x?tls_ca=/nowhere", "tls_ca"),
        ("zookeeper://h/x?tls_ca=/c&tls_key=/k", "tls_certificate"),
    ],
)
def test_a_bad_url_is_refused(url: str, field: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        parse(url)
    assert caught.value.field == field


def test_the_timeout_limits_calls() -> None:
    for query, seconds in (("", 5.0), ("?timeout=0.25", 0.25)):
        store = ZooKeeperStore(parse(f"zookeeper://h{query}"), NodePaths("/r"), kazoo=None)
        assert store.call_timeout_s == seconds


def test_names_become_nodes_and_never_the_same() -> None:
    """P5: Elections with different names never affect each other; unusual names work or are refused."""
    assert escape("scheduler.main-1") == "scheduler.main-1"
    names = ["a/b", "a%2Fb", ".", "..", ".incumbent", "%2E", "ü", "u\u0308", "\x01", "\ue000", "a"]
    nodes = [escape(name) for name in names]
    assert len(set(nodes)) == len(names)
    assert all("/" not in node and not node.startswith(".") and node.isascii() for node in nodes)
    assert NodePaths("/r").group(".incumbent") != NodePaths("/r").home


@pytest.mark.parametrize("layout", list(QueueLayout))
def test_a_members_name_says_whose_it_is(layout: QueueLayout) -> None:
    one, two = (member_prefix(layout, SESSION, request) for request in ("r1", "r2"))
    assert one != two
    seat = read_member(layout, f"{one}0000000012")
    assert seat is not None
    assert (seat.session, seat.sequence) == (SESSION, 12)
    assert read_member(layout, one) is None


def test_a_queue_is_in_the_order_of_its_numbers() -> None:
    """P35: not of its texts."""
    names = ["b__lock__0000000010", "a__lock__0000000011", "c__lock__0000000009", "a child of somebody's"]
    assert [seat.sequence for seat in queue(QueueLayout.KAZOO, names)] == [9, 10, 11]


@pytest.mark.parametrize("sequence", ["2147483647", "-2147483648", f"{SEQUENCE_MAX:010d}"])
def test_a_sequence_that_runs_over_is_refused(sequence: str) -> None:
    """P35: kazoo compares texts, and "-2147483648" sorts first."""
    names = [f"a__lock__{SEQUENCE_MAX - 1:010d}"]
    assert len(queue(QueueLayout.KAZOO, names)) == 1
    with pytest.raises(Unsupported, match="overflows"):
        queue(QueueLayout.KAZOO, [*names, f"b__lock__{sequence}"])


def test_a_reference_is_read_back_and_keeps_its_secret() -> None:
    reference = ZooKeeperReference(
        "/r", "/r/.incumbent/sessions/x", SESSION, b"p" * 16, 5.0, 1.0, 6000, (("h", 1),)
    )
    assert ZooKeeperReference.from_bytes(reference.to_bytes()) == reference
    assert "ppp" not in repr(reference)
    with pytest.raises(InvalidInput):
        ZooKeeperReference(
            "/r", "/n", 1, b"", 5.0, 1.0, 6000, tuple((f"{n:0200d}", 1) for n in range(30))
        ).to_bytes()


def test_a_reference_that_the_first_release_wrote_is_read() -> None:
    """It has no login. That release reads past what comes behind its own fields."""
    written = (
        b"incumbent-zookeeper/1/\x99\xa2/r\xb8/r/.incumbent/sessions/x\xcf\xfe\xdc\xba\x98vT2\x10\xc4\x10pppppppppppppppp"
        b"\xcb@\x14\x00\x00\x00\x00\x00\x00\xcb?\xf0\x00\x00\x00\x00\x00\x00\xcd\x17p\x91\x92\xa1h\x01\xc0"
    )
    reference = ZooKeeperReference(
        "/r", "/r/.incumbent/sessions/x", SESSION, b"p" * 16, 5.0, 1.0, 6000, (("h", 1),)
    )
    assert ZooKeeperReference.from_bytes(written) == reference
    stored = msgspec.structs.replace(reference, login="app:secret").to_store()
    assert stored == written.replace(b"/1/\x99", b"/1/\x9a") + b"\xc0"


def test_a_history_that_goes_back_ends_all_until_the_incarnation_is_raised() -> None:
    """P31: After a restore from an older backup no token is given out twice."""
    history = ZooKeeperHistory()
    history.committed(0, 100)
    history.found(2)
    history.committed(100, 101)
    history.committed(101, 0)  # not known
    assert history.breaks == 0
    history.committed(101, 50)
    assert history.breaks == 1
    for _ in range(2):
        with pytest.raises(IncarnationChanged):
            history.found(2)
    history.committed(50, 51)
    history.found(3)
    history.found(3)
    with pytest.raises(IncarnationChanged):
        history.found(2)


def test_a_group_whose_first_member_came_earlier_went_back() -> None:
    """P31: also where the zxids went on."""
    history = ZooKeeperHistory()
    history.found(0)

    def lead(made: int, number: int) -> None:
        history.led("g", history.first("g"), (made, number))

    lead(5, 1)
    before = history.first("g")
    lead(5, 3)
    history.led("g", before, (5, 2))  # asked earlier, answered later
    lead(6, 0)  # somebody deleted the group's node by hand
    assert history.breaks == 0
    lead(5, 3)
    assert history.breaks == 1
    with pytest.raises(IncarnationChanged):
        history.found(0)
    history.found(1)
    lead(5, 3)
    history.found(1)
