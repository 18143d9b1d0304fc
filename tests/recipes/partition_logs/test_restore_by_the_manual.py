"""The manual's steps restore a log on an engine that keeps its data, and its consumers miss no new record."""

import asyncio
import json
import re
import shutil
from contextlib import aclosing

import pytest

from incumbent.demo.message_log.broker import TopicPartition
from incumbent.demo.message_log.consumer import Consumer
from incumbent.demo.message_log.producer import Producer
from incumbent.errors import InvalidInput
from tests.examples import ROOT, programs, run
from tests.recipes.partition_logs import nodes as log_nodes
from tests.recipes.partition_logs.nodes import running

pytestmark = pytest.mark.slow

TOPICS = [program.text for program in programs(ROOT / "docs/data/log.md") if program.name == "topic.py"]


async def ask(client, **request):
    return json.loads(await client.ask(0, json.dumps(request).encode(), idempotent=True))


async def consume(client, offset, last):
    """The different messages from `offset` to the message `last`, and the offset to store."""
    messages = {}
    while last not in messages:
        found, offset = await ask(client, read=offset)
        messages |= {message: at for at, message in found}
    return list(messages), offset


async def back_up(nodes):
    await nodes.in_sync(*"abc")
    await nodes.stop("c")
    shutil.copytree(nodes.path / "c", nodes.path / "backup")
    nodes.start("c")
    await nodes.in_sync(*"abc")


async def restore(nodes):
    await nodes.stop_all()
    for name in "abc":
        shutil.rmtree(nodes.path / name)
    shutil.copytree(nodes.path / "backup", nodes.path / "c")
    nodes.start("c", unclean=True)
    for name in "ab":
        nodes.start(name)
    await nodes.in_sync(*"abc")
    await nodes.stop("c")
    nodes.start("c")
    await nodes.in_sync(*"abc")


@pytest.mark.timeout(120)
@pytest.mark.parametrize("topic", TOPICS, ids=["first version", "idempotent version"])
async def test_consumer_that_is_ahead_of_the_backup_is_rejected_and_continues_at_the_end(
    tmp_path, monkeypatch, topic
):
    monkeypatch.setattr(log_nodes, "Lines", (await run(topic))["Topic"])
    new = [f"new {number}" for number in range(40)]
    async with running(tmp_path, partitions=3, patience=1) as nodes:
        async with nodes.client() as client:
            await ask(client, append="kept")
            await back_up(nodes)
            await asyncio.gather(*(ask(client, append=f"lost {number}") for number in range(30)))
            await ask(client, append="last")
            _, stored = await consume(client, 0, "last")
        await restore(nodes)
        async with nodes.client() as client:
            with pytest.raises(InvalidInput, match="beyond the end") as rejected:
                await ask(client, read=stored)
            end = int(re.search(r"\d+", rejected.value.fix)[0])
            for message in new:
                await ask(client, append=message)
            assert (await consume(client, end, new[-1]))[0] == new
            assert (await consume(client, 0, new[-1]))[0] == ["kept", *new]


async def test_consumer_of_the_demo_raises_for_an_offset_beyond_the_end(tmp_path, monkeypatch):
    monkeypatch.setattr(log_nodes, "Lines", TopicPartition)
    async with running(tmp_path) as nodes, nodes.client() as client:
        last = await Producer(client).send_to(0, [b"tea"])
        async with aclosing(Consumer(client, "orders", {0: last}).messages()) as messages:
            assert (await anext(messages)).value == b"tea"
        async with aclosing(Consumer(client, "orders", {0: last + 100}).messages()) as messages:
            with pytest.raises(InvalidInput, match="beyond the end of partition 0"):
                await asyncio.wait_for(anext(messages), 30)
