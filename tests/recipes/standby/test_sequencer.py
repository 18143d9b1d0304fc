"""Each order is applied once, and every replica numbers outputs alike."""

import pytest

from incumbent.errors import InvalidInput, Unsupported
from incumbent.recipes.standby import sequencer
from incumbent.recipes.standby.sequencer import OrderStatus, RecordKind, Sequencer, encode_record

ME = b"m" * 16


class Lines:
    """Repeats each order, with the time and how many came before."""

    def __init__(self):
        self.lines = []

    def apply(self, order, at_ms):
        self.lines.append(order.decode())
        return [b"%d %d %s" % (len(self.lines), at_ms, order)]

    def dump(self):
        return "\n".join(self.lines).encode()

    def load(self, saved):
        self.lines = saved.decode().split("\n") if saved else []


def order(number, data=b"x", *, at_ms=5, session=ME):
    return encode_record(RecordKind.ORDER, at_ms, session, number, data)


@pytest.fixture
def book():
    found = Sequencer(Lines())
    found.apply(encode_record(RecordKind.SESSION_OPENED, 1, ME))
    return found


def test_an_order_that_is_sent_again_is_answered_and_not_applied(book):
    _, first = book.apply(order(1))
    _, again = book.apply(order(1))
    assert first == again
    assert first.outputs == (b"1 5 x",)
    assert book.outputs_end == 1


def test_an_answer_that_is_not_kept_any_more_is_said(book, monkeypatch):
    monkeypatch.setattr(sequencer, "ANSWERS_KEPT_MAX", 2)
    for number in (1, 2, 3):
        book.apply(order(number))
    assert book.apply(order(1))[1].status is OrderStatus.ANSWER_GONE
    assert book.apply(order(2))[1].outputs == (b"2 5 x",)


def test_gaps_and_unknown_sessions_are_refused(book):
    assert book.apply(order(2))[1].status is OrderStatus.GAP
    assert book.apply(order(1, session=b"?" * 16))[1].status is OrderStatus.UNKNOWN_SESSION
    assert book.outputs_end == 0


def test_time_comes_with_the_order_and_never_goes_back(book):
    book.apply(order(1, at_ms=9))
    assert book.apply(order(2, at_ms=7))[1].outputs == (b"2 9 x",)


def test_an_order_with_an_end_expires_once_although_the_next_leader_s_clock_is_behind():
    """It dies just after the end. Its successor lives two seconds earlier, and must not trade with what has expired."""

    class Auction(Lines):
        """Each order is valid until 100."""

        def apply(self, order, at_ms):
            expired = [b"expired"] * (at_ms >= 100 and "closed" not in self.lines)
            self.lines += ["closed"] * len(expired)
            return [*expired, b"refused" if at_ms >= 100 else order]

    replicas = [Sequencer(Auction()) for _ in range(2)]
    records = [
        encode_record(RecordKind.SESSION_OPENED, 90, ME),
        order(1, b"buy", at_ms=99),
        order(2, b"sell", at_ms=101),
        encode_record(RecordKind.LEADER_BEGAN, 81),
        order(3, b"sell", at_ms=82),
    ]
    for replica in replicas:
        told = [replica.apply(record) for record in records]
        assert [answer.outputs for _, answer in filter(None, told[1:])] == [
            (b"buy",),
            (b"expired", b"refused"),
            (b"refused",),
        ]


def test_one_client_too_many_ends_the_session_that_was_silent_for_longest(book, monkeypatch):
    monkeypatch.setattr(sequencer, "SESSIONS_MAX", 2)
    other, third = b"o" * 16, b"t" * 16
    book.apply(encode_record(RecordKind.SESSION_OPENED, 1, other))
    book.apply(order(1, session=other))
    book.apply(order(1))
    book.apply(encode_record(RecordKind.SESSION_OPENED, 1, third))
    assert book.apply(order(1, session=other))[1].status is OrderStatus.UNKNOWN_SESSION
    assert book.outputs_end == 2  # the order that is sent again is not applied twice
    assert book.apply(order(2))[1].status is OrderStatus.DONE


def test_a_replica_that_loads_a_dump_goes_on_alike(book):
    records = [order(number, b"%d" % number, at_ms=number) for number in range(1, 9)]
    for record in records[:4]:
        book.apply(record)
    loaded = Sequencer(Lines())
    loaded.load(book.dump())
    assert loaded.dump() == book.dump()
    for record in [records[3], *records[4:]]:
        assert loaded.apply(record) == book.apply(record)
    assert loaded.dump() == book.dump()
    assert (loaded.outputs_start, book.outputs_start) == (4, 0)  # what came before the dump is not kept


# --- bounds


def test_silent_clients_lose_their_answers_before_memory_runs_out(book, monkeypatch):
    """All replicas forget the same: one that loaded a dump midway has equal bytes afterwards."""
    monkeypatch.setattr(sequencer, "ANSWERS_BYTES_MAX", 5 * sequencer.ANSWER_BYTES)
    other = b"o" * 16
    book.apply(encode_record(RecordKind.SESSION_OPENED, 1, other))
    for number in (1, 2):
        book.apply(order(number, session=other))
    loaded = Sequencer(Lines())
    loaded.load(book.dump())
    for replica in (book, loaded):
        for number in (1, 2, 3):
            replica.apply(order(number))
    assert loaded.dump() == book.dump()
    assert book.apply(order(3))[1].status is OrderStatus.DONE
    assert book.apply(order(1, session=other))[1].status is OrderStatus.ANSWER_GONE


def test_large_outputs_are_kept_up_to_a_bound(book, monkeypatch):
    monkeypatch.setattr(sequencer, "OUTPUTS_BYTES_MAX", 100)
    for number in range(1, 9):
        book.apply(order(number, b"x" * 30))
    assert sum(map(len, book.outputs)) <= 100
    assert (book.outputs_start, book.outputs_end) == (6, 8)


@pytest.mark.parametrize(("outputs", "says"), [([b"x" * 9, b"y"], "10 bytes"), (b"text", "a list of bytes")])
def test_outputs_that_cannot_be_sent_are_refused_where_they_arise(monkeypatch, outputs, says):
    monkeypatch.setattr(sequencer, "ORDER_OUTPUTS_BYTES_MAX", 9)
    machine = Lines()
    machine.apply = lambda _order, _at_ms: outputs
    book = Sequencer(machine)
    book.apply(encode_record(RecordKind.SESSION_OPENED, 1, ME))
    with pytest.raises(InvalidInput, match=says):
        book.apply(order(1))


# --- new rules


class Ruled(Lines):
    """From version 2 on it answers in capitals."""

    rules_version = 2

    def use_rules(self, version):
        self.version = version

    def apply(self, order, at_ms):
        return [line.upper() if self.version > 1 else line for line in super().apply(order, at_ms)]


def changed(version):
    return encode_record(RecordKind.RULES_CHANGED, 5, number=version)


def test_new_rules_begin_at_one_place_in_every_replica():
    records = [
        encode_record(RecordKind.SESSION_OPENED, 1, ME),
        order(1),
        changed(2),
        order(2),
        changed(1),
        order(3),
    ]
    book = Sequencer(Ruled())
    told = [book.apply(record) for record in records]
    assert [answer.outputs for _, answer in filter(None, told[1:])] == [(b"1 5 x",), (b"2 5 X",), (b"3 5 X",)]
    loaded = Sequencer(Ruled())
    loaded.load(book.dump())
    assert loaded.apply(order(4))[1].outputs == (b"4 5 X",)


def test_a_replica_with_older_code_stops_where_the_new_rules_begin(book):
    with pytest.raises(Unsupported, match="version 2"):
        book.apply(changed(2))
    later = Sequencer(Ruled())
    later.apply(changed(2))
    with pytest.raises(Unsupported, match="start this replica with the new code"):
        book.load(later.dump())


def test_a_machine_that_cannot_change_its_rules_is_refused():
    machine = Lines()
    machine.rules_version = 2
    with pytest.raises(InvalidInput, match="no use_rules"):
        Sequencer(machine)
