"""Watch a group, by its children and its change node; and watch the member ahead, for a candidate that waits."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from incumbent.engines.wakeups import SECOND_S
from incumbent.engines.zookeeper.store import NoNode, ZooKeeperStore, unexpected
from incumbent.errors import EngineUnavailable, WatchLost
from incumbent.system.unmocked import sleep

PAUSE_S: Final = 0.005
"""Pause between a wake-up and the next read, so that many changes need one read."""


@dataclass(frozen=True, slots=True)
class GroupCursor:
    """How often a group has changed, from the counters of its own node, which counts members, and of its change node."""

    made: tuple[int, int]  # the zxids that created both nodes; 0: there is none
    changes: int  # since then

    @classmethod
    def of(cls, listed: Any, change_node: Any) -> GroupCursor:
        """From the answers to the list of the group and to `exists` of the change node. The watch of the children begins with that list."""
        of_group = (0, 0) if isinstance(listed, NoNode) else (listed[1].czxid, listed[1].cversion)
        of_bell = (
            (0, 0)
            if change_node is None or isinstance(change_node, NoNode)
            else (change_node.czxid, change_node.version)
        )
        return cls((of_group[0], of_bell[0]), of_group[1] + of_bell[1])

    def changed_since(self, former: GroupCursor, *, told: int) -> bool:
        """Whether there were more changes than the `told` ones."""
        return self.made != former.made or self.changes - former.changes > told


@dataclass(frozen=True, slots=True, weakref_slot=True)
class QueueCursor:
    """The cursor of a candidate that waits: the nodes of up to two members right in front, and its own."""

    paths: tuple[str, ...]


async def watch_group(store: ZooKeeperStore, group: str, after: GroupCursor) -> AsyncIterator[None]:
    """Raises WatchLost."""
    path, change_node = store.paths.group(group), store.paths.change_node(group)
    watcher = store.kazoo.watcher(path, change_node)
    try:
        seen, told = after, 0
        while True:
            watcher.arm()
            now = await _cursor(store, path, change_node)
            watcher.check()
            if now.changed_since(seen, told=told):
                yield None
            seen = now
            await watcher.changed()
            watcher.arm()
            yield None  # for the first change; the next read shows whether there were more
            await sleep(PAUSE_S)
            told = 0 if watcher.has_news else 1  # kazoo may report late what the read has shown already
    finally:
        watcher.close()


async def watch_turn(store: ZooKeeperStore, turn: QueueCursor) -> AsyncIterator[None]:
    """Wakes when one of the cursor's members is gone. After the one in front or its own, it raises WatchLost."""
    watcher = store.kazoo.watcher(*turn.paths)
    try:
        for paths in (turn.paths, turn.paths[-2:]):
            while watcher.deleted.isdisjoint(paths):
                watcher.arm()
                stats = await _read(store, *(_exists(store, path) for path in paths))
                watcher.check()
                watcher.deleted.update(path for path, stat in zip(paths, stats, strict=True) if stat is None)
                if watcher.deleted.isdisjoint(paths):
                    await watcher.changed()
            with suppress(TimeoutError):
                async with asyncio.timeout(SECOND_S):
                    while watcher.deleted.isdisjoint(paths[-2:]):  # it has only become second
                        watcher.arm()
                        await watcher.changed()
            is_over = not watcher.deleted.isdisjoint(paths[-2:])
            yield None
            if is_over:
                raise WatchLost("the member ahead is gone: claim again")
    finally:
        watcher.close()


async def _cursor(store: ZooKeeperStore, path: str, change_node: str) -> GroupCursor:
    """Read both nodes, and watch them from here on, also while they do not exist."""
    _, rung, listed = await _read(
        store, _exists(store, path), _exists(store, change_node), _children(store, path)
    )
    return GroupCursor.of(listed, rung)


async def _read(store: ZooKeeperStore, *ops: Any) -> list[Any]:
    """Raises WatchLost."""
    try:
        async with store.turn():
            results = await store.read(*ops)
    except EngineUnavailable as error:
        raise WatchLost(f"the watch cannot continue: {error}") from error
    for result in results:
        if isinstance(result, Exception) and not isinstance(result, NoNode):
            raise WatchLost("the watch cannot continue") from unexpected(result)
    return results


def _exists(store: ZooKeeperStore, path: str) -> Any:
    return lambda client: client.exists_async(path, watch=store.kazoo.callback(path))


def _children(store: ZooKeeperStore, path: str) -> Any:
    return lambda client: client.get_children_async(path, watch=store.kazoo.callback(path), include_data=True)
