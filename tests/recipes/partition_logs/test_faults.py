"""What failed users of other partitioned logs, on real connections and disks."""

import asyncio
import json
import logging
import re
import shutil

import pytest

import incumbent
from incumbent.demo.message_log.__main__ import PARTITIONS, Brokers, until_calm
from incumbent.demo.message_log.producer import Producer
from incumbent.errors import EngineUnavailable
from incumbent.recipes.partition_logs import PartitionClient, PartitionLogs
from incumbent.recipes.partition_logs.frames import AskAgain, ClientAsks, PartitionAnswer, PartitionRequest
from incumbent.recipes.partition_logs.leading import NodeStream
from incumbent.recipes.partition_logs.led import READ_WAIT_S
from tests.recipes.partition_logs.nodes import TTL_S, Lines, append, fill, read, running, set_aside


@pytest.mark.slow
async def test_a_disk_from_an_older_image_is_a_new_replica(tmp_path):
    """P63: it has its old id, and lacks what was acknowledged since. It copies that before it leads."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        disk = nodes.logs["a"]._journal.head.disk
        await nodes.stop("a")
        await nodes.in_sync("b", "c")
        shutil.copytree(tmp_path / "a", tmp_path / "image")
        nodes.start("a")
        await nodes.in_sync("a", "b", "c")
        await fill(client, "second")
        await nodes.stop("a")
        await nodes.in_sync("b", "c")
        shutil.rmtree(tmp_path / "a")
        (tmp_path / "image").rename(tmp_path / "a")
        nodes.start("a")
        await nodes.in_sync("a", "b", "c")
        assert nodes.logs["a"]._journal.head.disk != disk
        await nodes.stop("b")
        await nodes.until(lambda: nodes.table().at(0).leader == "a")
        assert await read(client, 0, 2) == ["first 0", "second 0"]


@pytest.mark.slow
@pytest.mark.parametrize("is_copy", [False, True])
async def test_a_machine_that_was_replaced_takes_nothing_from_the_new_one(is_copy, tmp_path):
    """P63: it is switched on again, and has the name of the one that took its place; or it has a copy of that one's disk."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        disk, table = nodes.logs["a"]._journal.head.disk, nodes.table()
        if is_copy:
            async with nodes.logs["a"]._journal._checkpointing:
                shutil.copytree(tmp_path / "a", tmp_path / "old")
        async with incumbent.connect(f"local://{tmp_path}/engine", ttl=TTL_S) as cluster:
            old = PartitionLogs(
                cluster,
                "lines",
                node="a",
                listen=nodes.addresses["d"],
                directory=tmp_path / "old",
                partitions=6,
            )
            serving = asyncio.create_task(old.serve(Lines))
            await nodes.until(lambda: hasattr(old, "_partitions") and old._partitions.id)
            await asyncio.sleep(0.5)  # time for a coordinator to make a mistake
            assert nodes.table() == table
            serving.cancel()
            await asyncio.wait((serving,))
        await nodes.stop("a")
        await nodes.in_sync("b", "c")
        nodes.start("a")
        await nodes.in_sync("a", "b", "c")
        assert nodes.logs["a"]._journal.head.disk == disk  # it is known to have its records


@pytest.mark.slow
async def test_leaders_are_elected_after_the_engine_lost_its_state(tmp_path):
    """The epochs in the logs are higher than what a new engine would begin with."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        epoch = nodes.table().at(0).epoch
        for name in "abc":
            await nodes.stop(name)
        shutil.rmtree(tmp_path / "engine")
        for name in "abc":
            nodes.start(name)
        async with nodes.client() as newcomer:
            await fill(newcomer, "second")
            assert await read(newcomer, 0, 2) == ["first 0", "second 0"]
        assert nodes.table().at(0).epoch > epoch


@pytest.mark.slow
async def test_after_force_the_others_cut_what_the_new_history_lacks(tmp_path, caplog):
    """c misses a record, and is all that is left. Nobody leads before c is allowed to."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop("c")
        await fill(client, "lost")
        await nodes.stop("a")
        await nodes.stop("b")
        nodes.start("c")
        await nodes.in_sync()
        assert {nodes.table().at(number).leader for number in range(6)} <= {"", "a", "b"}
        await nodes.stop("c")
        with caplog.at_level(logging.WARNING):
            nodes.start("c", unclean=True)
            await nodes.until(lambda: nodes.table() and nodes.table().at(0).leader == "c")
        assert "may be lost" in caplog.text
        with caplog.at_level(logging.INFO, "incumbent"):
            nodes.start("a")
            nodes.start("b")
            await fill(client, "second")
            await nodes.in_sync("a", "b", "c")
        assert re.search(r"partition 0: dropped [1-9]", caplog.text)
        await nodes.until(lambda: set_aside(tmp_path / "a") == [f"lost {number}" for number in range(6)])
        await nodes.stop("c")
        assert await read(client, 0, 2) == ["first 0", "second 0"]
        assert client.table.at(0).history == 2


@pytest.mark.slow
async def test_a_leader_that_is_cut_off_from_the_engine_stops_answering(tmp_path, monkeypatch):
    """Its clients may be cut off alike, so they cannot hear of the next leader. P62."""
    async with running(tmp_path, ttl=4) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        number = next(at for at in range(6) if nodes.table().at(at).leader == "a")
        epoch, answers = nodes.table().at(number).epoch, asyncio.Queue()
        stream = NodeStream(lambda _, frame: answers.put_nowait(frame))
        host, port = nodes.addresses["a"].split(":")
        await asyncio.get_running_loop().create_connection(lambda: stream, host, int(port))
        stream.send(ClientAsks(1, "lines"))

        async def ask(request):
            stream.send(PartitionRequest(request, number, epoch, json.dumps(["read", 0]).encode()))
            while not isinstance(answer := await answers.get(), PartitionAnswer | AskAgain):
                pass
            return answer

        assert isinstance(await ask(1), PartitionAnswer)

        async def unreachable(*_):
            raise EngineUnavailable("cut off")

        monkeypatch.setattr(nodes.logs["a"]._cluster.engine, "_start", unreachable)
        await asyncio.sleep(nodes.ttl)
        before = asyncio.create_task(ask(2))
        await append(client, number, "second")
        after = asyncio.create_task(ask(3))
        answered, _ = await asyncio.wait((before, after), timeout=2 * READ_WAIT_S)
        before.cancel()
        after.cancel()
        assert not answered
        assert client.table.at(number).leader in "bc"
        stream.close()


@pytest.mark.slow
async def test_a_node_that_was_removed_is_replaced(tmp_path):
    """Its copies go to another one, and those that followed it go on."""
    async with running(tmp_path) as nodes, nodes.client() as client:
        await fill(client, "first")
        await nodes.in_sync("a", "b", "c")
        await nodes.stop("c")
        nodes.start("d")
        await nodes.until(lambda: "d" in nodes.logs["a"]._partitions.table.nodes)
        await nodes.until(lambda: not nodes.logs["a"]._partitions.table.nodes["c"].id)
        await nodes.logs["a"].remove("c")
        await nodes.in_sync("a", "b", "d")
        await nodes.stop("a")
        await nodes.until(lambda: nodes.table().at(0).leader in ("b", "d"))
        assert await read(client, 0, 1) == ["first 0"]


@pytest.mark.slow
@pytest.mark.timeout(120)
async def test_brokers_that_die_together_are_replaced_and_all_of_them_come_back(tmp_path):
    """The coordinator and a follower die at one moment: the next coordinator compares who lives with the table, and misses nothing. Then all
    lose their power: they lead again without force."""
    brokers = Brokers(f"local://{tmp_path}/engine", tmp_path, "abcd")
    await brokers.relays.start()
    try:
        for name in "abcd":
            await brokers.begin(name)
        async with PartitionClient("message-log", brokers.relays.addresses.values()) as client:
            await until_calm(client, "abcd")
            producer = Producer(client)
            for number in PARTITIONS:
                await producer.send_to(number, [b"first"])
            await until_calm(client, "abcd")
            able = [
                number for number in PARTITIONS if len({"c", "d"} & set(client.table.replicas(number))) == 2
            ]
            assert able
            await asyncio.gather(brokers.kill("a"), brokers.kill("b"))
            async with asyncio.timeout(60):
                for number in able:
                    await producer.send_to(number, [b"second"])
            await asyncio.gather(brokers.kill("c"), brokers.kill("d"))
            for name in "abcd":
                await brokers.begin(name)
            async with asyncio.timeout(60):
                for number in PARTITIONS:
                    await producer.send_to(number, [b"third"])
            await until_calm(client, "abcd")
            assert {client.table.at(number).history for number in PARTITIONS} == {1}
    finally:
        await brokers.end()
        brokers.relays.end()
