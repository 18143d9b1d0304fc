"""Listing, pruning and announcing on real voters: access rules, full clusters and earlier releases."""

import asyncio
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from dataclasses import replace

import pytest

from incumbent.engines.api import CellWrite
from incumbent.engines.cluster.layout import groups_range
from incumbent.engines.cluster.remote import open_remote
from incumbent.engines.conformance.harness import request_id
from incumbent.errors import NotAllowed, Overloaded
from incumbent.kv.api import Range
from incumbent.node.limits import Limits
from incumbent.voter.transport.access import AccessRule
from tests.voter.cluster import CLUSTER, Cluster

pytestmark = pytest.mark.slow

SECRET = "a secret of enough characters"
OTHER = "the secret of another client"
RULES = (
    AccessRule("*", secret=SECRET),
    *(AccessRule(pattern, secret=OTHER) for pattern in ("a*", "before*", "z")),
)


@asynccontextmanager
async def one_voter(path, **settings):
    """Yields a function that connects an engine with some secrets."""

    class Configured(Cluster):
        def config(self, name):
            return replace(super().config(name), insecure=True, **settings)

    cluster = Configured(path, "a")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(cluster.stop)
        await cluster.start()
        await cluster.leader()
        yield lambda *secrets: connect(stack, cluster.addresses["a"], CLUSTER, secrets)


async def connect(stack, address, cluster="", secrets=()):
    engine = await open_remote([address], cluster, None, secrets)
    engine._call_timeout_s = 60
    stack.push_async_callback(engine.close)
    return engine


async def write(engine, group, value=b"x"):
    (cell,) = await engine.write_cells(group, [CellWrite("c", value, None)], None)
    return {"c": cell.version}


async def names(engine, prefix=""):
    return [group.name async for page in engine.list_groups(prefix) for group in page]


async def test_a_client_lists_and_prunes_only_what_the_rules_allow(tmp_path, monkeypatch):
    monkeypatch.setattr("incumbent.voter.serving.calls.KEYS_READ_MAX", 2)  # some steps find only hidden keys
    async with one_voter(tmp_path, allow=RULES) as client:
        owner, other = await client(SECRET), await client(OTHER)
        groups = ["a", *(f"hidden-{n}" for n in range(7)), "lock/hidden", "z"]
        for group in groups:
            await write(owner, group)
        assert await names(owner) == groups
        assert await names(other) == ["a", "z"]
        assert await names(other, "hidden") == []
        for cells in ({"c": 1}, {}):
            with pytest.raises(NotAllowed):
                await other.prune_group("hidden-0", cells)
        assert await other.prune_group("a", {"c": 1})
        assert await names(owner) == groups[1:]

        found = await other._read_keys(Range(*groups_range("")))
        assert [kv.value for kv in found.results[0].kvs] == [b""]


async def test_only_allowed_groups_are_announced(tmp_path):
    async with one_voter(tmp_path, allow=RULES) as client:
        owner, other = await client(SECRET), await client(OTHER)
        async with aclosing(other.watch_groups()) as changed:
            assert await anext(changed) is None
            for group in ("before the voter watches", "afterwards"):
                await write(owner, "hidden")
                await write(owner, group)
                assert await anext(changed) == group


async def test_a_full_cluster_can_be_pruned(tmp_path):
    async with one_voter(tmp_path, limits=Limits(stored_bytes_max=4096)) as client:
        engine = await client()
        for number in range(20):
            with suppress(Overloaded):
                await write(engine, f"g{number}")
        with pytest.raises(Overloaded, match="incumbent prune"):
            await write(engine, "new", bytes(1024))
        for name in await names(engine):
            assert await engine.prune_group(name, {"c": 1})
        await write(engine, "new", bytes(1024))


async def test_released_names_do_not_fill_the_cluster(tmp_path):
    async with one_voter(tmp_path, limits=Limits(stored_bytes_max=4096)) as client:
        engine = await client()
        session = await engine.open_session(600, request_id())
        for number in range(40):
            await engine.leave(await engine.join(session, f"order-{number}", request_id(), b""))
        assert (await engine._read(Range(*groups_range("")))).results[0].kvs == ()


async def test_a_burst_beyond_the_voters_limit_completes(tmp_path):
    async with one_voter(tmp_path) as client:
        engine = await client()
        session = await engine.open_session(600, request_id())
        members = await asyncio.gather(*(engine.join(session, f"g{n}", "r", b"") for n in range(2500)))
        assert sorted(await names(engine)) == sorted(member.group for member in members)
