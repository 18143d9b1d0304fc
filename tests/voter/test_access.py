"""Rules of access: every decision on its own, and through real sockets with certificates and with secrets."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

import incumbent
from incumbent.cli import main
from incumbent.cli.serve.settings import settings
from incumbent.engines.cluster.layout import INCARNATION_KEY, cell_key, group_range, member_key, members_range
from incumbent.errors import InvalidInput, NotAllowed
from incumbent.ids import LeaseId, Revision
from incumbent.kv.api import (
    Command,
    Compare,
    Condition,
    DeleteRange,
    Is,
    LeaseGrant,
    LeaseRevoke,
    Once,
    PutKey,
    Query,
    Range,
    Txn,
)
from incumbent.net.tls import Tls, voter_name
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.operator import Operator
from incumbent.voter.config import check_config
from incumbent.voter.rule_coverage import covered_by
from incumbent.voter.transport.access import AccessRule, AccessRules, ClientIdentity, parse_rules, read_secret
from incumbent.voter.voter import VoterConfig
from tests.closing import CloseLater
from tests.net.certificates import Authority
from tests.voter.cluster import CLUSTER, Cluster

SECRET = "a secret of enough characters"
OTHER = "another secret that nobody has"
RULES = (
    AccessRule("orders/*", frozenset({"app-1"})),
    AccessRule("orders/eu", secret=SECRET),
    AccessRule(None, frozenset({"ops"})),
    AccessRule("free", frozenset({"app-1", "app-2"}), SECRET),
)
TIMEOUT_S = 5.0


def who(*names: str, secrets: tuple[str, ...] = ()) -> ClientIdentity:
    return ClientIdentity.of(frozenset(names), secrets)


ORDERS = PutKey(member_key("orders/eu", "m"), b"")
FREE = PutKey(member_key("free", "m"), b"")


@pytest.mark.parametrize(
    ("asked", "stranger", "app", "secret"),
    [
        (FREE, True, True, True),
        (PutKey(member_key("orders", "m"), b""), False, False, False),  # no rule covers it
        (ORDERS, False, True, True),
        (PutKey(cell_key("orders/us", "c"), b""), False, True, False),
        (Once(LeaseId(1), 1, 0, ORDERS), False, True, True),
        (Range(*members_range("orders/eu")), False, True, True),
        (Txn(then=(FREE,), orelse=(ORDERS,)), False, True, True),
        (Txn((Condition(ORDERS.key, Compare.CREATE, Is.EQUAL, 0),), (FREE,)), False, True, True),
        (Txn(then=(Range(INCARNATION_KEY), FREE)), True, True, True),
        (PutKey(INCARNATION_KEY, b"9"), False, False, False),
        (DeleteRange(b"group\0", b"group\1"), False, False, False),  # every election's keys
        (Range(b"\0", b"\xff"), False, False, False),
        (Range(b"group\0free\0", b"group\0orders/eu\0m\0"), False, False, False),
        (Range(b"group\0free"), False, False, False),  # a name without its end is no election's key
        (Range(*group_range("free")), True, True, True),
        (LeaseGrant(LeaseId(1), 5), True, True, True),
        (LeaseRevoke(LeaseId(1)), True, True, True),
    ],
)
def test_who_may_ask_what(asked: Command | Query, stranger: bool, app: bool, secret: bool) -> None:  # noqa: FBT001
    access = AccessRules(CLUSTER, RULES)
    assert access.may_ask(who("app-2", secrets=(OTHER,)), asked) is stranger
    assert access.may_ask(who("app-1"), asked) is app
    assert access.may_ask(who(secrets=(OTHER, SECRET)), asked) is secret
    for everything in (
        who("ops"),
        who(voter_name("a", CLUSTER)),
        who("app-2", voter_name("b", CLUSTER)),
    ):
        assert access.may_ask(everything, asked)
    assert not access.may_ask(who(voter_name("a", "other")), ORDERS)
    assert AccessRules(CLUSTER, ()).may_ask(who(), asked)


def test_who_may_look_and_operate() -> None:
    access = AccessRules(CLUSTER, RULES)
    assert access.may_look(who("app-2"), *group_range("free"))
    assert not access.may_look(who("app-2"), *group_range("without a rule"))
    assert not access.may_look(who(), *group_range("orders/eu"))
    assert access.may_look(who("app-1"), *group_range("orders/eu"))
    assert access.may_operate(who("ops"))
    assert not access.may_operate(who("app-1"))
    assert AccessRules(CLUSTER, ()).may_operate(who())
    assert not AccessRules(CLUSTER, RULES[:1]).may_operate(
        who("app-1")
    )  # operators need a rule once there is any


def test_rules_only_for_operators_leave_the_elections_open() -> None:
    access = AccessRules(CLUSTER, (AccessRule(None, frozenset({"ops"})),))
    assert access.may_ask(who(), ORDERS)
    assert not access.may_operate(who())


def test_a_pattern_knows_the_star_and_the_question_mark_only() -> None:
    access = AccessRules(
        CLUSTER, (AccessRule("jobs[1]", frozenset({"app-1"})), AccessRule("run-?", frozenset({"app-1"})))
    )
    for election, covered in (("jobs[1]", True), ("jobs1", False), ("run-1", True), ("run-12", False)):
        assert access.may_look(who("app-1"), *group_range(election)) is covered
        assert not access.may_look(who("app-2"), *group_range(election))


@pytest.mark.parametrize(
    "derived",
    [
        "lock/billing",
        "schedule/billing",
        "standby/billing",
        "membership/billing",
        "semaphore/billing/queue",
        "semaphore/billing/0",
    ],
)
def test_a_rule_covers_what_recipes_derive_from_the_name(derived: str) -> None:
    app, other = who("app-1"), who("app-2")
    access = AccessRules(CLUSTER, (AccessRule("billing", frozenset({"app-1"})),))
    assert access.may_look(app, *group_range(derived))
    assert not access.may_look(other, *group_range(derived))
    for key in (member_key(derived, "m"), cell_key(derived, "history")):
        assert access.may_ask(app, PutKey(key, b""))
        assert not access.may_ask(other, PutKey(key, b""))
    assert not access.may_look(app, *group_range(f"{derived}s/x"))  # another name
    outright = AccessRules(
        CLUSTER, (*access._rules, AccessRule(derived.replace("queue", "*"), frozenset({"app-2"})))
    )
    assert outright.may_look(other, *group_range(derived))
    assert not outright.may_look(app, *group_range(derived))


def test_rules_that_cover_no_election_are_found() -> None:
    rules = (
        AccessRule("biling", frozenset({"a"})),
        AccessRule("b*", frozenset({"a"})),
        AccessRule(None, frozenset({"ops"})),
    )
    assert covered_by(rules, ["lock/billing", "jobs"]) == {"biling": [], "b*": ["lock/billing"]}


def test_a_wildcard_in_a_certificate_names_no_node() -> None:
    access = AccessRules(CLUSTER, RULES)
    assert access.may_operate(who(voter_name("a", CLUSTER)))
    assert not access.may_operate(who(voter_name("*", CLUSTER)))


def test_a_secret_that_all_can_read_is_told(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "secret"
    file.write_text(SECRET)
    file.chmod(0o600)
    read_secret(file)
    assert caplog.messages == []
    file.chmod(0o644)
    read_secret(file)
    assert "chmod 600" in caplog.text


def test_only_so_many_secrets_are_looked_at_and_none_is_printed() -> None:
    access = AccessRules(CLUSTER, RULES)
    assert not access.may_ask(who(secrets=(*[OTHER] * 8, SECRET)), ORDERS)
    assert SECRET not in repr(RULES)
    assert SECRET not in repr(who(secrets=(SECRET,)))


def test_rules_are_read_from_the_file(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(SECRET + "\n")
    file = tmp_path / "node.toml"
    file.write_text(
        f'node = "a"\ndata_dir = "{tmp_path}/a"\nlisten = "127.0.0.1:7400"\n'
        '[[allow]]\nelection = "orders/*"\nnames = ["App-1"]\n'
        f'[[allow]]\noperator = true\nsecret_file = "{tmp_path}/secret"\n'
    )
    allow = settings(str(file), {}, {}).voter.allow
    assert allow == (AccessRule("orders/*", frozenset({"app-1"})), AccessRule(None, secret=SECRET))


@pytest.mark.parametrize(
    ("table", "words"),
    [
        ({"names": ["a"]}, "election and operator"),
        ({"election": "e", "operator": True, "names": ["a"]}, "election and operator"),
        ({"election": "", "names": ["a"]}, "election must"),
        ({"election": "e"}, "secret_file"),
        ({"election": "e", "names": "a"}, "names must"),
        ({"election": "e", "name": ["a"]}, "'name'"),
        ({"election": "e", "secret_file": "/nowhere/at/all"}, "/nowhere/at/all"),
    ],
)
def test_a_wrong_rule_is_named(table: dict[str, object], words: str) -> None:
    with pytest.raises(InvalidInput, match=f"rule 2: .*{words}"):
        parse_rules([{"operator": True, "names": ["a"]}, table])


def test_a_short_secret_is_refused(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("short")
    with pytest.raises(InvalidInput, match="5 characters"):
        read_secret(tmp_path / "secret")


class Restricted(Cluster):
    rules = RULES

    def config(self, name: str) -> VoterConfig:
        return replace(super().config(name), allow=self.rules, insecure=self._tls is None)


def test_rules_need_tls_or_insecure(tmp_path: Path) -> None:
    config = replace(Cluster(tmp_path, "a").config("a"), allow=RULES)
    with pytest.raises(InvalidInput, match="rules need TLS"):
        check_config(config)
    check_config(replace(config, insecure=True))
    check_config(replace(config, tls=Authority(tmp_path / "ca").issue(voter_name("a", CLUSTER))))


async def test_rules_without_tls_are_told_at_every_start(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A client can say that it is a node there."""
    for make, told in ((Cluster, False), (Restricted, True), (Restricted, True)):
        caplog.clear()
        one = make(tmp_path, "a")
        await one.start()
        await one.stop()
        assert ("[[allow]] rules" in caplog.text) is told


@pytest.mark.slow
async def test_by_certificate_over_real_sockets(tmp_path: Path, close_later: CloseLater) -> None:
    authority = Authority(tmp_path / "ca")
    one = Restricted(tmp_path, "a", "b", "c", tls=lambda node: authority.issue(voter_name(node, CLUSTER)))
    await one.start()
    try:
        await one.leader()

        def client(name: str) -> ClusterClient:
            return ClusterClient(one.addresses, CLUSTER, tls=Tls(authority.issue(name)))

        stranger, app = close_later(client("app-2")), close_later(client("app-1"))
        await app.submit(ORDERS, timeout=TIMEOUT_S)
        await stranger.submit(FREE, timeout=TIMEOUT_S)
        with pytest.raises(NotAllowed):
            await stranger.submit(ORDERS, timeout=TIMEOUT_S)
        with pytest.raises(NotAllowed):
            await stranger.read(Range(ORDERS.key), timeout=TIMEOUT_S)
        with pytest.raises(NotAllowed):
            async for _ in stranger.watch(*group_range("orders/eu"), Revision(0)):
                pass
        assert (await app.read(Range(ORDERS.key), timeout=TIMEOUT_S)).results[0].kvs
        for name in one.names:  # each node's own client is a node
            async with one.client(name) as own:
                await own.submit(ORDERS, timeout=TIMEOUT_S)
        loop = asyncio.get_running_loop()
        for files, admitted in ((authority.issue("ops"), True), (authority.issue("app-1"), False)):
            operator = Operator(CLUSTER, [one.addresses["a"]], loop.time() + 2.0, tls=Tls(files))
            if admitted:
                await operator.everyone()
            else:
                with pytest.raises(incumbent.errors.NotAllowed):
                    await operator.everyone()
        await stranger.close()
        await app.close()
    finally:
        await one.stop()


@pytest.mark.slow
async def test_a_misspelt_rule_opens_nothing_and_a_command_finds_it(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "secret").write_text(SECRET)
    one = Restricted(tmp_path, "a")
    one.rules = (
        AccessRule("orders/*", secret=SECRET),
        AccessRule("misspelt", secret=SECRET),
        AccessRule(None, secret=SECRET),
    )
    await one.start()
    try:
        host, port = one.addresses["a"]
        async with incumbent.connect(f"cluster://{host}:{port}?secret_file={tmp_path}/secret") as cluster:
            assert await led(cluster, "orders/eu")
            assert await led(cluster, "free")
        async with incumbent.connect(f"cluster://{host}:{port}") as stranger:
            with pytest.raises(NotAllowed):
                await led(stranger, "free")
        file = tmp_path / "node.toml"
        rules = "".join(
            f'[[allow]]\nelection = "{name}"\nnames = ["x"]\n' for name in ("orders/*", "misspelt")
        )
        file.write_text(f'{rules}[[allow]]\noperator = true\nnames = ["ops"]\n')
        command = [
            "cluster",
            "rules",
            str(file),
            "--cluster",
            CLUSTER,
            "--secret-file",
            str(tmp_path / "secret"),
        ]
        assert await asyncio.to_thread(main, [*command, "--endpoints", f"{host}:{port}"]) == 1
        assert capsys.readouterr().out == (
            "orders/*: orders/eu\nmisspelt: COVERS NO ELECTION\ndenied, because no rule covers them: free\n"
        )
        assert (
            await asyncio.to_thread(main, [*command, "--election", "orders/1", "--election", "misspelt"]) == 0
        )
    finally:
        await one.stop()


@pytest.mark.slow
async def test_by_secret_through_the_whole_api(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(SECRET)
    one = Restricted(tmp_path, "a")
    await one.start()
    try:
        host, port = one.addresses["a"]
        for query, admitted in (("", False), (f"?secret_file={tmp_path}/secret", True)):
            async with incumbent.connect(f"cluster://{host}:{port}{query}") as cluster:
                if admitted:
                    assert await led(cluster, "orders/eu")
                else:
                    with pytest.raises(NotAllowed):
                        await led(cluster, "orders/eu")
    finally:
        await one.stop()


async def led(cluster: incumbent.Cluster, election: str) -> bool:
    async with asyncio.timeout(TIMEOUT_S), cluster.election(election).campaign() as term:
        return term.token > 0
