"""A state machine for each key, on real connections and disks."""

import asyncio
import json
import shutil
from collections import Counter
from contextlib import aclosing, closing

import pytest

from incumbent.cli import main
from incumbent.engines.api import CellWrite
from incumbent.errors import InvalidInput, OutcomeUnknown
from incumbent.recipes import BlockingShardedClient, ShardedClient, ShardedStandby
from incumbent.recipes.standby.cell import CELL
from incumbent.recipes.standby.keys import KeyedMachines, locate, read_shards, shard_names
from incumbent.recipes.standby.sharded import priority_of
from incumbent.server.recipes import pages
from tests.net.certificates import Authority
from tests.recipes.standby.replicas import Steady, Total, steady
from tests.recipes.standby.test_operation import Pickled

KEYS = [f"S{number}" for number in range(1000)]


class Nodes(Steady):
    def start(self, name, **options):
        self.tasks[name] = asyncio.create_task(self._serve(name, self.options | options))

    async def _serve(self, name, options):
        async with self.connect(name) as cluster:
            self.standbys[name] = ShardedStandby(
                cluster, "total", node=name, listen=self.addresses[name], directory=self.path / name,
                **{"nodes": ["a", "b", "c"], "machine": Total} | options,
            )  # fmt: skip
            await self.standbys[name].serve()

    def client(self, **options):
        return ShardedClient("total", self.addresses.values(), **options)

    async def leading(self, **shards):
        """Until these nodes are ready, and lead that many shards."""

        def found():
            each = {name: one.status() for name, one in self.standbys.items()}
            return {name: one.active_shards for name, one in each.items() if not one.problem}

        await self.until(lambda: found() == shards, 40)


async def add_to_all(client, times):
    """Each key has its own amount, so a command that reaches another key is noticed."""
    totals = await asyncio.gather(*(client.send(key, key[1:].encode()) for key in KEYS))
    assert totals == [(b"%d" % (number * times),) for number in range(len(KEYS))]


@pytest.mark.slow
@pytest.mark.timeout(180)
async def test_rolling_restart_applies_each_command_once_and_spreads_the_keys_again(tmp_path):
    """P70 P71."""
    async with (
        steady(tmp_path, kind=Nodes, minimum=2, snapshot_every=200, patience=2) as nodes,
        nodes.client() as client,
    ):
        await nodes.leading(a=2, b=2, c=2)
        for times, name in enumerate("abc", 1):
            await asyncio.gather(add_to_all(client, times), nodes.stop(name))
            await nodes.leading(**dict.fromkeys(nodes.tasks, 3))
            if name == "c":
                shutil.rmtree(tmp_path / name)
            nodes.start(name)
            await nodes.leading(a=2, b=2, c=2)
        await add_to_all(client, 4)
        shares = [one.status().active_keys for one in nodes.standbys.values()]
        assert sum(shares) == 1000
        assert max(shares) <= 400


@pytest.mark.slow
async def test_operator_drains_views_and_probes_a_whole_node(tmp_path, capsys):
    async def command(verb, *words):
        arguments = [verb, f"local://{tmp_path}/engine", "standby/total", *words, "--json"]
        return await asyncio.to_thread(main, arguments), json.loads(capsys.readouterr().out)["shards"]

    async with steady(tmp_path, kind=Nodes, minimum=2) as nodes:
        await nodes.leading(a=2, b=2, c=2)
        assert (await command("drain", "a", "--wait", "20"))[0] == 0
        assert not nodes.standbys["a"].status().active
        await nodes.leading(a=0, b=3, c=3)
        code, shards = await command("status")
        assert (code, Counter(one["leader"] for one in shards)) == (0, {"b": 3, "c": 3})
        endpoints = pages(nodes.standbys["b"])
        assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 200
        assert (
            "incumbent_standby_active_shards 3\n" in (await asyncio.to_thread(endpoints["/metrics"], ""))[2]
        )
        await command("undrain", "a")
        await nodes.leading(a=2, b=2, c=2)
        await nodes.stop_all()
    assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 503
    assert (await command("status"))[0] == 1


@pytest.mark.slow
async def test_node_or_client_with_another_mapping_is_rejected(tmp_path):
    async def rejected(name):
        nodes.start(name, shards=3)
        with pytest.raises(InvalidInput, match="pass shards=2"):
            await asyncio.wait_for(nodes.tasks.pop(name), 10)

    async with steady(tmp_path, "a", kind=Nodes, shards=2) as nodes, nodes.client(shards=2) as client:
        assert await client.send("x", b"1") == (b"1",)
        await rejected("b")
        async with nodes.client(shards=3) as other:
            with pytest.raises(InvalidInput, match="shards=2"):
                await other.send("x", b"1")
            with pytest.raises(InvalidInput, match="shards=2"):
                await anext(other.outputs(0))
        await nodes.stop("a")
        shutil.rmtree(tmp_path / "engine")
        await rejected("a")
        nodes.start("a")
        assert await client.send("x", b"1") == (b"2",)


@pytest.mark.slow
async def test_name_of_a_plain_standby_is_rejected(tmp_path):
    async with steady(tmp_path, "a") as replicas:
        await replicas.send(b"1")
        with pytest.raises(InvalidInput, match="without shards"):
            await Nodes(tmp_path)._serve("b", {})


@pytest.mark.slow
async def test_forced_shard_serves_without_the_lost_node(tmp_path):
    async with steady(tmp_path, "a", kind=Nodes, shards=2) as nodes:
        await nodes.leading(a=2)
        await nodes.stop("a")
        nodes.start("b", force=[1])
        await nodes.until(lambda: "b" in nodes.standbys and nodes.standbys["b"].status().active)
        assert [shard.is_active for shard in nodes.standbys["b"]._shards] == [False, True]


@pytest.mark.slow
async def test_command_that_raises_leaves_no_trace_in_a_new_key(tmp_path):
    class Fragile(Total):
        def apply(self, order, at_ms):
            self.total += 100
            return super().apply(order, at_ms)

    async with (
        steady(tmp_path, "a", kind=Nodes, shards=1, machine=Fragile) as nodes,
        nodes.client(shards=1) as client,
    ):
        with pytest.raises(InvalidInput, match="ValueError"):
            await client.send("x", b"five")
        assert await client.send("x", b"1") == (b"101",)
        await client.send("é", b"2")
        async with aclosing(client.outputs(0)) as outputs:
            found = [await anext(outputs) for _ in range(2)]
        assert [(key, one.number, one.data) for key, one in found] == [("x", 0, b"101"), ("é", 1, b"102")]


@pytest.mark.slow
async def test_blocking_client_sends_subscribes_and_times_out(tmp_path, caplog):
    def use(timeout):
        with BlockingShardedClient("total", nodes.addresses.values(), shards=2) as client:
            first = client.request("x", b"1", timeout=timeout).next_output
            assert client.send("x", b"2") == (b"3",)
            with closing(client.outputs(client.shard_of("x"), first)) as outputs:
                key, output = next(outputs)
            return key, output.data

    async with steady(tmp_path, "a", kind=Nodes, shards=2, machine=Pickled) as nodes:
        assert await asyncio.to_thread(use, 30) == ("x", b"3")
    assert "dump() uses pickle" in caplog.text
    with pytest.raises(OutcomeUnknown):
        await asyncio.to_thread(use, 0.1)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("shards", 0),
        ("shards", "6"),
        ("nodes", ["b"]),
        ("machine", Total()),
        ("machine", lambda: KEYS),
        ("force", True),
        ("force", [6]),
    ],
)
async def test_invalid_argument_is_named(tmp_path, field, value):
    with pytest.raises(InvalidInput, match=f"^{field}: "):
        await Nodes(tmp_path)._serve("a", {field: value})


@pytest.mark.parametrize("key", ["", b"x", 7, "é" * 128, "\ud800"])
def test_invalid_key_is_rejected(key):
    with pytest.raises(InvalidInput, match=r"^key: "):
        ShardedClient("total", ["127.0.0.1:1"]).shard_of(key)


def test_stored_mapping_names_and_encodings_are_unchanged():
    assert [locate(key, 6)[0] for key in ("AAPL", "MSFT", "S0", "S1", "é")] == [2, 2, 3, 3, 3]
    assert shard_names("books", 2) == ["books/0-of-2", "books/1-of-2"]
    keyed = KeyedMachines(Total)
    keyed.load(b"\x81\xc4\x02\x01x\xc4\x015")
    assert keyed.apply(locate("x", 6)[1] + b"2", 0) == [b"\x01x7"]
    assert keyed.dump() == b"\x81\xc4\x02\x01x\xc4\x017"


def test_new_rules_reach_existing_new_and_loaded_keys():
    class Versioned(Total):
        rules_version = 2

        def use_rules(self, version):
            self.version = version

        def apply(self, order, at_ms):
            return [b"%d" % self.version]

    keyed = KeyedMachines(Versioned)
    assert (keyed.rules_version, keyed.apply(b"\x01x", 0)) == (2, [b"\x01x1"])
    keyed.use_rules(2)
    for _ in range(2):
        assert keyed.apply(b"\x01x", 0) + keyed.apply(b"\x01y", 0) == [b"\x01x2", b"\x01y2"]
        keyed.load(keyed.dump())


@pytest.mark.parametrize(("names", "shards"), [("ab", 6), ("abc", 6), ("abcd", 12), ("abcde", 20)])
def test_priorities_give_equal_shares_also_without_any_one_node(names, shards):
    for lost in ("", *names):
        alive = names.replace(lost, "")
        leaders = Counter(
            max((priority_of(node, list(names), shard), node) for node in alive)[1] for shard in range(shards)
        )
        assert leaders == dict.fromkeys(alive, shards // len(alive))


@pytest.mark.slow
async def test_shared_port_requires_tls_if_it_is_configured(tmp_path):
    options = {"tls": Authority(tmp_path / "ca").issue("node.total.incumbent"), "shards": 2}
    async with steady(tmp_path, "ab", kind=Nodes, minimum=2, **options) as nodes:
        async with nodes.client(**options) as client:
            assert await client.send("x", b"1") == (b"1",)
        async with nodes.client(shards=2) as client:
            with pytest.raises(InvalidInput, match="tls"):
                await client.send("x", b"1")


class Unreproducible(Total):
    def dump(self):
        return super().dump() + b" "


@pytest.mark.slow
async def test_node_whose_dumps_differ_but_whose_outputs_agree_keeps_running(tmp_path, caplog):
    async with (
        steady(tmp_path, "ab", kind=Nodes, shards=1, minimum=2, snapshot_every=20) as nodes,
        nodes.client(shards=1) as client,
    ):
        nodes.start("c", machine=Unreproducible)
        await nodes.leading(a=1, b=0, c=0)
        async with asyncio.timeout(30):
            while caplog.text.count("dump() on c differs") < 3:
                await client.send("x", b"1")
        assert not nodes.tasks["c"].done()


@pytest.mark.slow
async def test_mapping_of_a_running_group_survives_a_prune_and_a_plain_standby(tmp_path):
    async with steady(tmp_path, "a", kind=Nodes, shards=2) as nodes, nodes.connect("operator") as cluster:
        await nodes.leading(a=2)
        options = ["--include-data", "--prefix", "standby/", "--older-than", "0"]
        await asyncio.to_thread(main, ["prune", f"local://{tmp_path}/engine", *options])
        assert len(await read_shards(cluster.engine, "standby/total")) == 2
        await cluster.engine.write_cells("standby/total", [CellWrite(CELL, b"plain", None)], None)
        nodes.start("b")
        await nodes.leading(a=1, b=1)
