"""The workloads of `Ring` and `CacheRing`. Each node has its own connection."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import aclosing, asynccontextmanager
from typing import Any, Final

import incumbent
from bench.growth.support.common import connect_as_host, in_background
from bench.growth.support.trial import WAIT_S_MAX, Trial
from incumbent.recipes import Ring
from incumbent.recipes.cache_ring import CacheRing

JOINS: Final = 2
"""In one sample."""
KEYS: Final = [b"key-%d" % number for number in range(1000)]
LOOKUP_ROUNDS: Final = 4


class _Nodes:
    """What the running nodes have seen."""

    def __init__(self) -> None:
        self.views = dict[str, Any]()
        self.caches = dict[str, CacheRing]()
        self._settled_sizes = dict[str, int]()
        self._changed = asyncio.Event()

    async def ring_node(self, cluster: incumbent.Cluster, name: str) -> None:
        ring = Ring(cluster, "ring", node=name)
        async with in_background([ring.serve()]), aclosing(ring.views()) as views:
            async for view in views:
                self._saw(name, view, len(view.nodes))

    async def cache_node(self, cluster: incumbent.Cluster, name: str) -> None:
        cache = CacheRing(cluster, "cache", node=name, address=f"{name}:9000")
        self.caches[name] = cache
        async with cache.join(), aclosing(cache.views()) as views:
            async for view in views:
                is_moving = any(owner.next for owner in view.owners)
                self._saw(name, view, 0 if is_moving else len(view.nodes))

    async def settle(self, size: int) -> None:
        """Wait until that many nodes have a view of that size, in which no key is moving."""
        async with asyncio.timeout(WAIT_S_MAX):
            while any(self._settled_sizes.get(f"node-{number}") != size for number in range(size)):
                self._changed.clear()
                await self._changed.wait()

    def _saw(self, name: str, view: Any, settled_size: int) -> None:
        self.views[name] = view
        self._settled_sizes[name] = settled_size
        self._changed.set()


type _Serve = Callable[[_Nodes, incumbent.Cluster, str], Coroutine[Any, Any, None]]


async def ring_changes(trial: Trial) -> None:
    await _changes(trial, _Nodes.ring_node)


async def cache_changes(trial: Trial) -> None:
    await _changes(trial, _Nodes.cache_node)


async def ring_lookups(trial: Trial) -> None:
    async with _running(trial, _Nodes.ring_node) as nodes:
        await _lookups(trial, nodes.views["node-0"].owner)


async def cache_lookups(trial: Trial) -> None:
    """A client finds a key's node, which checks that it serves the key."""
    async with _running(trial, _Nodes.cache_node) as nodes:
        view = nodes.views["node-0"]
        await _lookups(trial, lambda key: nodes.caches[view.asked(key).name].serve(key))


@asynccontextmanager
async def _running(trial: Trial, serve: _Serve) -> AsyncIterator[_Nodes]:
    nodes = _Nodes()

    async def host(name: str) -> None:
        async with connect_as_host(trial.url) as cluster:
            await serve(nodes, cluster, name)

    async with in_background(host(f"node-{number}") for number in range(trial.size)):
        await nodes.settle(trial.size)
        yield nodes


async def _changes(trial: Trial, serve: _Serve) -> None:
    async with _running(trial, serve) as nodes, connect_as_host(trial.url) as cluster:
        for _ in trial.samples():
            for _ in range(JOINS):
                async with in_background([serve(nodes, cluster, f"node-{trial.size}")]):
                    await nodes.settle(trial.size + 1)
                await nodes.settle(trial.size)
                trial.count(2 * trial.size)


async def _lookups(trial: Trial, look_up: Callable[[bytes], object]) -> None:
    for _ in trial.samples():
        for _ in range(LOOKUP_ROUNDS):
            assert all(map(look_up, KEYS))
            trial.count()
        await asyncio.sleep(0)  # for renewals
