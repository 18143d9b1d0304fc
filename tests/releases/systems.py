"""Replicated recipes and integrations, using only the API of 0.2.0.

The `start_*` functions are for a worker, and what they start runs until the worker stops.
"""

import asyncio
import inspect
import json
import time
from contextlib import aclosing, closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

from incumbent.errors import NotOwner
from incumbent.recipes import KeyRouter
from incumbent.recipes.cache_ring import CacheRing
from incumbent.recipes.partition_logs import PartitionClient, PartitionLogs
from incumbent.recipes.standby import Standby, StandbyClient
from tests.releases.processes import WAIT_S, background, held, until
from tests.releases.workloads import KEYS, connect

PARTITIONS = 4
running = {}
REPEATED = {"idempotent": True} if "idempotent" in inspect.signature(PartitionClient.ask).parameters else {}
"""For `ask`. Up to release 0.8.0, every request is repeated."""


def engine(directory):
    return f"local://{directory}/engine"


class Text:
    """A state machine whose output shows every command that it has applied."""

    text = b""

    def apply(self, order, at_ms):
        self.text += order
        return [self.text]

    def dump(self):
        return self.text

    def load(self, saved):
        self.text = saved


async def start_standby(directory, node, address):
    await serve_standby(directory, node, address, Text(), 5)


class Shouting(Text):
    """The same state as `Text`, with other outputs."""

    def apply(self, order, at_ms):
        return [output.upper() for output in super().apply(order, at_ms)]


async def start_default_standby(directory, node, address):
    """With this release's default `minimum`."""
    cluster = await held.enter_async_context(connect(engine(directory)))
    running[node] = standby = Standby(
        cluster, "text", node=node, listen=address, directory=Path(directory, node), machine=Text()
    )
    await held.enter_async_context(background(standby.serve()))


async def until_ready(node, in_sync, minimum):
    async def is_ready():
        status = running[node].status()
        return (status.problem, status.in_sync, status.minimum) == ("", in_sync, minimum)

    await until(is_ready)


async def serve_standby(directory, node, address, machine, snapshot_every):
    cluster = await held.enter_async_context(connect(engine(directory)))
    running[node] = standby = Standby(
        cluster, "text", node=node, listen=address, directory=Path(directory, node), machine=machine,
        minimum=2, snapshot_every=snapshot_every, patience=WAIT_S,
    )  # fmt: skip
    return await held.enter_async_context(background(standby.serve()))


def is_active(node):
    return running[node].is_active


async def send(addresses, letters):
    """Send each letter as a command, and return the last output."""
    async with asyncio.timeout(WAIT_S), StandbyClient("text", addresses) as client:
        for letter in letters:
            (text,) = await client.send(letter.encode())
        async with aclosing(client.outputs(len(text) - 1)) as outputs:
            assert (await anext(outputs)).data == text
    return text.decode()


class Topic:
    """Appends the request unless it is a retry, and responds with the whole partition."""

    def __init__(self, led):
        self.led = led

    async def answer(self, request):
        if all(record != request for _, record in self.led.appended_since(0)):
            await self.led.append([request])
        await self.led.until_committed(self.led.end)
        records, offset = [], 0
        while offset < self.led.committed:
            found = await self.led.read(offset)
            records += [[at, record.decode()] for at, record in found.records]
            offset = found.next
        return json.dumps({"epoch": self.led.epoch, "records": records}).encode()


async def start_broker(directory, node, address):
    cluster = await held.enter_async_context(connect(engine(directory)))
    running[node] = broker = PartitionLogs(
        cluster, "topic", node=node, listen=address, directory=Path(directory, node), partitions=PARTITIONS,
        replicas=2, minimum=2, patience=WAIT_S,
    )  # fmt: skip
    await held.enter_async_context(background(broker.serve(Topic)))


async def append(addresses, text):
    """Append a record to every partition, and return each partition's epoch, records and leader."""
    async with asyncio.timeout(WAIT_S), PartitionClient("topic", addresses) as client:
        return [
            json.loads(await client.ask(n, f"{text} {n}".encode(), **REPEATED))
            | {"leader": client.table.at(n).leader}
            for n in range(PARTITIONS)
        ]


async def start_cache(directory, node):
    cluster = await held.enter_async_context(connect(engine(directory)))
    running[node] = CacheRing(cluster, "cache", node=node, address=node)
    await held.enter_async_context(running[node].join())


def served(node):
    """The slot and epoch of each key that the node serves, and the view from its last rejection."""
    slots, view = {}, b""
    for key in KEYS:
        try:
            slot = running[node].serve(key)
            slots[key.decode()] = [slot.number, slot.epoch]
        except NotOwner as rejection:
            view = rejection.view
    return slots, view.hex()


async def serve_all_keys(directory, node):
    await start_cache(directory, node)
    await until(lambda: len(served(node)[0]) == len(KEYS))
    return served(node)[0]


async def route(view):
    """The address and epoch that a client with this view uses for each key."""
    router = KeyRouter(["seed"])
    router.learn(bytes.fromhex(view))

    async def request(address, epoch):
        return [address, epoch]

    return {key.decode(): await router.ask(key, request) for key in KEYS}


async def run_apscheduler(directory, jobs):
    """Schedule overdue one-off jobs, wait for the last one, and return those that ran."""
    from incumbent.contrib.apscheduler import BackgroundScheduler

    ran = []
    scheduler = BackgroundScheduler(engine(directory), "apscheduler", ttl=30, fenced=True, timezone="UTC")
    for day, job in enumerate(jobs, 1):
        due = datetime(2020, 1, day, tzinfo=UTC)
        scheduler.add_job(ran.append, "date", [job], id=job, run_date=due, misfire_grace_time=None)
    scheduler.start()
    try:
        await until(lambda: jobs[-1] in ran)
    finally:
        scheduler.shutdown()
    return ran


async def run_celery(directory, tasks):
    return await _run_beat(directory, tasks, incumbent_election="beat")


async def run_celery_in_default_election(directory, tasks):
    return await _run_beat(directory, tasks)


async def _run_beat(directory, tasks, **settings):
    """Like `run_apscheduler`. The tasks look overdue to a beat that does not know of an earlier run."""
    from celery import Celery

    from incumbent.contrib.celery import Scheduler

    app = Celery(broker="memory://", set_as_current=False)
    entry = {"schedule": timedelta(days=40 * 365), "last_run_at": datetime(1971, 1, 1, tzinfo=UTC)}
    app.conf.update(
        incumbent_url=engine(directory),
        incumbent_scheduler="celery.beat:Scheduler",
        incumbent_ttl=30,
        beat_schedule={task: entry | {"task": task} for task in tasks},
        result_expires=None,
        **settings,
    )

    def beat():
        deadline = time.monotonic() + WAIT_S
        with mock.patch.object(app, "send_task") as send_task, closing(Scheduler(app=app)) as scheduler:
            while time.monotonic() < deadline:
                idle_s = scheduler.tick()
                sent = [call.args[0] for call in send_task.call_args_list]
                if idle_s and tasks[-1] in sent:
                    return sent
                time.sleep(0.02)
        raise TimeoutError(tasks)

    return await asyncio.to_thread(beat)


async def publish_endpoint(directory, endpoint_slice):
    """Publish a leader's address on a minimal API server, and return the EndpointSlice afterwards."""
    from aiohttp import web
    from aiohttp.test_utils import RawTestServer

    from incumbent.contrib.kubernetes import leader_endpoint

    async def respond(request):
        nonlocal endpoint_slice
        if request.method == "PUT":
            endpoint_slice = await request.json()
        return web.json_response(endpoint_slice)

    async with RawTestServer(respond) as server, connect(engine(directory)) as cluster:
        config = Path(directory, "kubeconfig")
        config.write_text(
            f"clusters: [{{name: c, cluster: {{server: 'http://127.0.0.1:{server.port}'}}}}]\n"
            "users: [{name: u, user: {}}]\n"
            "contexts: [{name: x, context: {cluster: c, user: u}}]\ncurrent-context: x\n"
        )
        async with (
            cluster.election("web", fenced=True).campaign() as term,
            leader_endpoint(f"kubernetes://default?kubeconfig={config}", "web", term, address="192.0.2.1"),
        ):
            return endpoint_slice
