"""Replicas of one state machine in this process, on real connections and disks."""

import asyncio
from contextlib import asynccontextmanager, suppress

import incumbent
from incumbent.recipes.standby import Standby, StandbyClient
from tests.net.ports import free_port


class Total:
    """Adds numbers."""

    def __init__(self):
        self.total = 0

    def apply(self, order, at_ms):
        self.total += int(order)
        return [b"%d" % self.total]

    def dump(self):
        return b"%d" % self.total

    def load(self, saved):
        self.total = int(saved)


class Replicas:
    minimum = 1  # most tests start replicas one by one, or leave a single one; None for the product's default

    def __init__(self, path, **options):
        self.path = path
        self.options = options if self.minimum is None else {"minimum": self.minimum} | options
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in "abc"}
        self.standbys, self.machines, self.tasks = {}, {}, {}

    def start(self, name, machine=None, **options):
        self.machines[name] = machine or Total()
        self.tasks[name] = asyncio.create_task(self._serve(name, {**self.options, **options}))

    async def _serve(self, name, options):
        async with self.connect(name) as cluster:
            self.standbys[name] = Standby(
                cluster, "total", node=name, listen=self.addresses[name], directory=self.path / name,
                machine=self.machines[name], **options,
            )  # fmt: skip
            await self.standbys[name].serve()

    def connect(self, name):
        return incumbent.connect(f"local://{self.path}/engine", ttl=2)

    async def stop(self, name):
        task = self.tasks.pop(name)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    async def stop_all(self):
        """Together, so that none takes over."""
        tasks, self.tasks = self.tasks.values(), {}
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError):
                await task

    async def start_in_order(self, names, machine=Total):
        """The first one leads."""
        for name in names:
            self.start(name, machine())
            await self.in_sync(*self.tasks)

    async def send(self, order):
        """The total after the order, by a new client."""
        async with asyncio.timeout(30), self.client() as client:
            return int((await client.send(order))[0])

    @property
    def active(self):
        return next(
            (name for name, one in self.standbys.items() if one.is_active and name in self.tasks), None
        )

    async def until(self, condition, within_s=20):
        try:
            async with asyncio.timeout(within_s):
                while not condition():
                    for task in self.tasks.values():
                        if task.done():
                            task.result()
                    await asyncio.sleep(0.01)
        except TimeoutError as error:
            lines = [f"{name}: {one.status()}" for name, one in self.standbys.items()]
            raise TimeoutError("\n".join([f"still waiting after {within_s} s", *lines])) from error

    async def in_sync(self, *names):
        """Until the set of the active replica has exactly these."""
        await self.until(lambda: self.active and set(self.standbys[self.active]._known.in_sync) == set(names))

    def client(self):
        return StandbyClient("total", self.addresses.values(), tls=self.options.get("tls"))


@asynccontextmanager
async def running(path, names="abc", *, kind=Replicas, **options):
    replicas = kind(path, **options)
    try:
        for name in names:
            replicas.start(name)
        yield replicas
    finally:
        for name in tuple(replicas.tasks):
            await replicas.stop(name)


class Steady(Replicas):
    def connect(self, name):
        return incumbent.connect(f"local://{self.path}/engine", ttl=30)


def steady(path, names="abc", **options):
    """Like `running`, with timeouts so long that a busy machine changes neither leader nor in-sync set."""
    return running(path, names, **{"kind": Steady, "patience": 15} | options)


async def kill(process):
    if process.returncode is None:
        process.kill()
    await process.communicate()
