"""Nodes of partitions with logs in this process, on real connections and disks."""

import asyncio
import base64
import json
from contextlib import asynccontextmanager, suppress

import incumbent
from incumbent.recipes.partition_logs import PartitionClient, PartitionLogs
from tests.net.ports import free_port

TTL_S = 10
PATIENCE_S = 30
"""Both are long, so that a busy machine moves no leader and drops no follower."""


class Lines:
    """Appends a line once, however often it is asked to, and reads lines."""

    def __init__(self, led):
        self.led = led

    async def answer(self, request):
        verb, argument = json.loads(request)
        if verb == "read":
            found = await self.led.read(argument)
            while not found.records and found.next > argument:  # an epoch began there
                found = await self.led.read(argument := found.next)
            return json.dumps([[at, line.decode()] for at, line in found.records]).encode()
        if verb == "truncate":
            await self.led.truncate(argument)
            return b"null"
        line = argument.encode()
        for at, there in self.led.appended_since(0):
            if there == line:
                await self.led.until_committed(at + 1)
                return json.dumps(at).encode()
        return json.dumps(await self.led.append([line])).encode()


class Nodes:
    def __init__(self, path, ttl=TTL_S, **options):
        self.path, self.ttl = path, ttl
        self.options = {"partitions": 6, "patience": PATIENCE_S, **options}
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in "abcd"}
        self.logs, self.tasks = {}, {}

    def start(self, name, directory=None, **options):
        self.logs.pop(name, None)
        self.tasks[name] = asyncio.create_task(
            self._serve(name, directory or self.path / name, {**self.options, **options})
        )

    async def _serve(self, name, directory, options):
        async with incumbent.connect(f"local://{self.path}/engine", ttl=self.ttl) as cluster:
            self.logs[name] = PartitionLogs(
                cluster, "lines", node=name, listen=self.addresses[name], directory=directory, **options
            )
            await self.logs[name].serve(Lines)

    async def stop(self, name):
        task = self.tasks.pop(name)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    async def stop_all(self, order=None):
        for name in order or tuple(self.tasks):
            await self.stop(name)

    def log(self, name, partition):
        return self.logs[name]._journal[partition].log

    def table(self):
        found = [
            self.logs[name]._partitions.table
            for name in self.tasks
            if hasattr(self.logs.get(name), "_partitions")
        ]
        return max(found, key=lambda table: table.version, default=None)

    async def until(self, condition, within_s=40):
        async with asyncio.timeout(within_s):
            while not condition():
                for task in self.tasks.values():
                    if task.done():
                        task.result()
                await asyncio.sleep(0.01)

    async def in_sync(self, *names):
        """Until these, and no others, are in sync in all partitions."""

        def all_are():
            table = self.table()
            if table is None or not table.groups:
                return False
            if any(name not in self.logs or not self._is_named(name) for name in self.tasks):
                return False  # the table is about former processes
            if not all(self._is_settled(name, names) for name in self.tasks.keys() & names):
                return False
            states = [table.at(number) for number in range(table.rules.partitions)]
            return all(set(state.in_sync) == set(names) for state in states)

        await self.until(all_are)

    def _is_settled(self, name, names):
        """A leader soon reports a follower that has not connected yet, although the first table lists it."""
        led = self.logs[name]._led
        return not led.asked and set(names) - {name} <= led.followers.keys()

    def _is_named(self, name):
        partitions = getattr(self.logs[name], "_partitions", None)
        return partitions is not None and partitions._is_named()

    def client(self):
        return PartitionClient("lines", self.addresses.values(), tls=self.options.get("tls"))


@asynccontextmanager
async def running(path, names="abc", **options):
    nodes = Nodes(path, **options)
    try:
        for name in names:
            nodes.start(name)
        yield nodes
    finally:
        for name in tuple(nodes.tasks):
            await nodes.stop(name)


async def call(client, partition, verb, argument, within_s=30):
    async with asyncio.timeout(within_s):
        return json.loads(await client.ask(partition, json.dumps([verb, argument]).encode(), idempotent=True))


async def append(client, partition, line, within_s=30):
    return await call(client, partition, "append", line, within_s)


async def read(client, partition, count, within_s=30):
    """The first `count` lines: a new leader knows of them before it knows that they are committed."""
    found = []
    async with asyncio.timeout(within_s):
        while len(found) < count:
            request = json.dumps(["read", found[-1][0] + 1 if found else 0])
            found += json.loads(await client.ask(partition, request.encode(), idempotent=True))
    return [line for _, line in found]


async def first_from(client, partition, offset, within_s=30):
    """The offset and line of the next record. A read finds none until a new leader knows that it is committed."""
    async with asyncio.timeout(within_s):
        while not (found := await call(client, partition, "read", offset)):
            pass
    return found[0]


async def fill(client, name, count=6):
    for partition in range(count):
        await append(client, partition, f"{name} {partition}")


async def assert_lines(client, *names):
    """All partitions begin with the lines that `fill` wrote."""
    for partition in range(6):
        found = await read(client, partition, len(names))
        assert found[: len(names)] == [f"{name} {partition}" for name in names]


def records_of(log):
    found = {}
    while log.start + len(found) < log.end:
        run = log.read(log.start + len(found), 1000)
        found |= {at: (run.epoch, payload) for at, payload in enumerate(run.payloads, run.base)}
    return found


def set_aside(directory):
    paths = directory.glob("aside-records/*.jsonl")
    lines = (line for path in paths for line in path.read_text().splitlines())
    return sorted(base64.b64decode(json.loads(line)["record"]).decode() for line in lines)


def damage(path, text):
    content = path.read_bytes()
    assert text in content
    path.write_bytes(content.replace(text, b"#" * len(text)))
