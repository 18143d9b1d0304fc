"""What this node reports of the followers of its partitions: which are in sync."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.partition_logs.leading import LedPartitions
from incumbent.recipes.partition_logs.led import LedPartition
from incumbent.recipes.partitions.node import Partitions
from incumbent.recipes.partitions.table import EXCEPTIONS_MAX
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.partitions")

SETS_LOOK_S: Final = 0.05
"""How often a leader looks which followers have caught up, or hold records back."""
DISCONNECTED_S: Final = 0.2
"""How long a replica without a connection may hold records back; at most the patience with one that has a connection."""


class FollowerReports:
    """`partitions`: where to report."""

    def __init__(self, node: str, partitions: Partitions, led: LedPartitions, patience_s: float) -> None:
        self._node = node
        self._partitions = partitions
        self._led = led
        self._patience_s = patience_s
        self._held = dict[int, tuple[tuple[int, int], float]]()
        """Commit points that others hold back, each with its epoch, and since when."""

    async def report_followers(self) -> None:
        """Report those that have caught up, and those that hold records back for too long. Until cancelled."""
        seen = self._partitions.table
        while True:
            await sleep(SETS_LOOK_S)
            if (
                seen is not self._partitions.table
            ):  # `changes` may skip a set that was changed and changed back
                seen = self._partitions.table
                self._refresh(self._led.led)
            for follower, in_sync in self._to_report():
                # Looked at again: while the report before was decided, another epoch may have begun.
                numbers = self._to_report().get((follower, in_sync), [])
                if numbers:
                    await self._report(follower, numbers[:EXCEPTIONS_MAX], in_sync=in_sync)

    def _to_report(self) -> dict[tuple[str, bool], list[int]]:
        """Followers by their id, and whether they are in sync from now on; for which partitions."""
        found = defaultdict[tuple[str, bool], list[int]](list)
        now = asyncio.get_running_loop().time()
        table = self._partitions.table
        streams = self._led.followers.items()
        disks = {name: stream.follower.disk for name, stream in streams if stream.follower is not None}
        for number, led in self._led.led.items():
            leader = led.leader
            has_all = disks.items() <= leader.known.in_sync.items()
            if has_all and leader.committed >= leader.stored:
                # As a rule: nobody holds records back, and there is nobody to add.
                self._held.pop(number, None)
                continue
            if table.at(number).epoch != led.epoch:
                continue  # this node takes its new role in a moment
            if not has_all and leader.known.in_sync.keys() != set(replicas := table.replicas(number)):
                for name in leader.joinable():
                    follows = self._led.followers[name].follower if name in self._led.followers else None
                    if follows is not None and name in replicas:
                        found[follows.id, True].append(number)
            for name in self._silent(led, now):
                known = table.nodes.get(name)
                if known is not None and known.id:  # else the coordinator takes it out of the set
                    found[known.id, False].append(number)
        return found

    def _silent(self, led: LedPartition, now: float) -> list[str]:
        """The replicas that have held the commit point back for too long, if enough others are in sync."""
        leader, known = led.leader, led.leader.known
        if leader.committed >= leader.stored or len(known.in_sync) <= known.minimum:
            self._held.pop(led.number, None)
            return []
        held, since = self._held.get(led.number, (None, now))
        if held != (led.epoch, leader.committed):
            self._held[led.number] = (led.epoch, leader.committed), now
            return []
        behind = led.waits_for()
        if now - since < self._patience_s:
            behind = [name for name in behind if name not in self._led.followers]
        return behind[:1] if now - since >= min(self._patience_s, DISCONNECTED_S) else []

    async def _report(self, follower: str, numbers: list[int], *, in_sync: bool) -> None:
        name = next((name for name, one in self._partitions.table.nodes.items() if one.id == follower), "")
        if not name:
            return
        stream = self._led.followers.get(name)
        disk = "" if stream is None or stream.follower is None else stream.follower.disk

        def changed(state: InSyncSet) -> InSyncSet:
            return state.having(name, disk) if in_sync else state.without(name)

        for number in numbers:
            self._led.asked[number] = changed
            self._led.led[number].leader.intends(changed(self._led.led[number].leader.known))
        logger.info("%s is %s in %d partitions", name, "in sync" if in_sync else "out of sync", len(numbers))
        table = self._partitions.table
        await self._partitions.report(follower, in_sync=in_sync, epoch=table.version, partitions=numbers)
        for number in numbers:
            self._led.asked.pop(number, None)
        self._refresh(numbers)

    def _refresh(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            led, state = self._led.led.get(number), self._partitions.table.at(number)
            if led is not None and led.epoch == state.epoch:
                self._led.know(led, state)
