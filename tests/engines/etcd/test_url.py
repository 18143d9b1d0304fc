"""What the etcd engine takes from a URL, where it puts its keys, and that it shows no secret. Without a server."""

from contextlib import nullcontext

import pytest

from incumbent.engines import registry
from incumbent.engines.etcd import ENDPOINTS_MAX, parse
from incumbent.engines.etcd.history import AnswerHeader, EtcdHistory
from incumbent.engines.etcd.layout import EtcdLayout, escaped, lease_for, lease_of, member_id
from incumbent.engines.etcd.members import incarnation_of
from incumbent.engines.etcd.reference import EtcdReference
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.errors import IncarnationChanged, InvalidInput, ProtocolViolation
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import NO_LEASE, KeyValue, OperationResult


def test_a_url_is_taken_apart() -> None:
    access, layout, timeout_s = parse("etcd://me:p%40ss@a:1,[::1],c:3/app/x/?tls=1&timeout=2.5&names=plain")
    assert access.endpoints == (("a", 1), ("::1", 2379), ("c", 3))
    assert (access.user, access.password, access.tls) == ("me", "p@ss", ("", "", ""))
    assert (layout.root, layout.plain, timeout_s) == ("/app/x/", True, 2.5)
    access, layout, _ = parse("etcd://a")
    assert (access.user, access.tls, layout.root, layout.plain) == ("", None, "", False)


@pytest.mark.parametrize(
    ("url", "field"),
    [
        ("etcd:///app", "url"),
        ("etcd://" + ",".join(f"h{n}" for n in range(ENDPOINTS_MAX + 1)), "url"),
        ("etcd://hush@a", "url"),
        ("etcd://a?tsl=1", "url"),
        ("etcd://a?tls=yes", "tls"),
        ("etcd://a?tls=0&tls_ca=x", "tls"),
        ("etcd://a?tls_key=x", "tls_certificate"),
        ("etcd://a?names=raw", "names"),
        ("etcd://a?timeout=0", "url"),
        ("etcd://a/b%00c", "url"),
    ],
)
def test_what_is_wrong_is_named(url: str, field: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        parse(url)
    assert caught.value.field == field


async def test_files_that_do_not_do_are_refused() -> None:
    with pytest.raises(InvalidInput, match="tls_ca"):
        await registry.connect("etcd://127.0.0.1:1?tls_ca=/nonexistent")


def test_secrets_are_not_shown() -> None:
    access, _, _ = parse("etcd://me:hush@a:1")
    reference = EtcdReference(7, lease_for("hush", 0), access)
    assert EtcdReference.from_bytes(reference.to_bytes()) == reference
    for text in (repr(access), str(access), repr(reference), str(reference)):
        assert "hush" not in text
        assert member_id(reference.lease) not in text


@pytest.mark.parametrize(
    "ref",
    [b"incumbent-etcd/1/", b"incumbent-etcd/1/\x93\x01\x00\x94\x90\xa0\xa0\xc0", b"incumbent-cluster/1/\x90"],
)
def test_a_reference_of_something_else_is_refused(ref: bytes) -> None:
    """P77: Input from the network never runs code, and never stops a node."""
    with pytest.raises(InvalidInput, match="ref"):
        EtcdReference.from_bytes(ref)


def test_a_reference_that_is_too_long_is_refused() -> None:
    access = EtcdSettings((("h" * 5000, 1),))
    with pytest.raises(InvalidInput, match="4096"):
        EtcdReference(7, LeaseId(1), access).to_bytes()


def test_our_leases_are_told_from_others() -> None:
    lease = lease_for("request", 0)
    assert lease == lease_for("request", 0)
    assert len({lease, lease_for("request", 1), lease_for("other", 0)}) == 3
    assert lease_of(member_id(lease)) == lease
    assert member_id(lease).startswith("494e")
    for foreign in (
        "",
        "694d9d1c3b1a7f0a",
        "494e",
        member_id(lease).upper().replace("494E", "494E") + "0",
        "494e" + "g" * 12,
    ):
        assert lease_of(foreign) is None


def test_names_do_not_meet() -> None:
    """P5: no name's keys lie in another's range, and none in our own."""
    layout = EtcdLayout("/app/")
    names = ["a", "a/", "a/b", "%", "%2F", "a%2Fb", "%incumbent", "%incumbent/cells", "b/", "/"]
    assert len({escaped(name) for name in names}) == len(names)
    for name in names:
        key = layout.member_key(name, "1")
        inside = [n for n in names if layout.members(n).key <= key < layout.members(n).end]
        assert inside == [name]
        own = [layout.incarnation_key, layout.session_key(LeaseId(1)), layout.cell_key(name, "x")]
        assert not [k for k in own for n in names if layout.members(n).key <= k < layout.members(n).end]


def test_plain_names_keep_out_of_our_own_keys() -> None:
    with pytest.raises(InvalidInput, match="group"):
        EtcdLayout("", plain=True).members("%incumbent/cells/g")


@pytest.mark.parametrize("value", [b"", b"x", b"-1", b"128", b"0000", "²".encode()])
def test_what_is_no_incarnation_is_refused(value: bytes) -> None:
    """P77: Input from the network never runs code, and never stops a node."""
    with pytest.raises(ProtocolViolation, match="valid incarnation"):
        incarnation_of(OperationResult((KeyValue(b"k", value, Revision(1), Revision(1), 1, NO_LEASE),)))


# --- what a client sees of its etcd ------------------------------------------------------------------------------------


def seen(*, revision: int = 10, term: int = 3, incarnation: int = 0) -> EtcdHistory:
    sight = EtcdHistory()
    sight.see(sight.mark(), AnswerHeader(1, 7, term, revision), linearizable=True)
    sight.see_incarnation(sight.mark(), incarnation)
    return sight


@pytest.mark.parametrize(
    ("header", "why"),
    [
        (AnswerHeader(2, 7, 3, 11), "cluster"),
        (AnswerHeader(1, 7, 2, 11), "term"),
        (AnswerHeader(1, 7, 3, 9), "revision"),
    ],
)
def test_another_etcd_is_noticed_and_nothing_led_until_a_bump(header: AnswerHeader, why: str) -> None:
    """P31: a connected client sees that the etcd was restored or wiped."""
    sight = seen()
    with pytest.raises(IncarnationChanged, match=why):
        sight.see(sight.mark(), header, linearizable=True)
    with pytest.raises(IncarnationChanged, match="incarnation to 1"):
        sight.see_incarnation(sight.mark(), 0)
    sight.see(sight.mark(), header._replace(revision=header.revision + 1), linearizable=True)
    with pytest.raises(IncarnationChanged):
        sight.check()
    sight.see_incarnation(sight.mark(), 1)
    sight.check()


@pytest.mark.parametrize("term", [2, 3])
def test_a_restore_with_raised_revisions_needs_no_bump(term: int) -> None:
    """P31: tokens rise by themselves then. What began before it is over all the same: the backup knows old members."""
    sight = seen()
    raised = AnswerHeader(1, 7, term, 10 + 1_000_000_000)
    with pytest.raises(IncarnationChanged, match="can resume") if term < 3 else nullcontext():
        sight.see(sight.mark(), raised, linearizable=True)
    sight.see_incarnation(sight.mark(), 0)
    assert sight.is_over(10)
    assert not sight.is_over(raised.revision + 1)


def test_a_restore_that_another_member_reveals_resets_the_raft_term() -> None:
    """New sessions would otherwise count as granted in the old, higher term, and never move to a new lease."""
    sight = seen()
    sight.see(sight.mark(), AnswerHeader(1, 8, 2, 10 + 1_000_000_000), linearizable=True)
    assert sight.term == 2
    sight.see(sight.mark(), AnswerHeader(1, 7, 2, 10 + 1_000_000_000), linearizable=True)
    sight.check()


def test_answers_out_of_order_and_members_that_lag_are_no_other_etcd() -> None:
    sight = seen()
    early = sight.mark()
    sight.see(sight.mark(), AnswerHeader(1, 7, 4, 20), linearizable=True)
    sight.see(early, AnswerHeader(1, 7, 3, 15), linearizable=True)  # it left before that
    sight.see(sight.mark(), AnswerHeader(1, 8, 2, 5), linearizable=False)  # another member, which lags
    sight.check()
    assert (sight.revision, sight.terms) == (20, {7: 4, 8: 2})


def test_a_backup_older_than_the_last_bump_needs_another_one() -> None:
    """P31: the incarnation itself went back: the same number again would not do."""
    sight = seen(incarnation=3)
    with pytest.raises(IncarnationChanged, match="incarnation to 4"):
        sight.see_incarnation(sight.mark(), 2)
    with pytest.raises(IncarnationChanged):
        sight.see_incarnation(sight.mark(), 3)
    sight.see_incarnation(sight.mark(), 4)
