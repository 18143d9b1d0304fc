"""Reads, in the helper process, whether the process trees of a dead supervisor are dead, too."""

import asyncio
from pathlib import Path
from typing import Final

from incumbent.guardian.tree_proofs import MESSAGE, TreeState
from incumbent.system.cgroup import Cgroup
from incumbent.system.linux import os
from incumbent.system.unmocked import sleep

READ_MESSAGES: Final = 1024
LOOK_EVERY_S: Final = 0.01


class ProofReader:
    """The helper's side of `tree_proofs.TreeProofs`."""

    def __init__(self, fd: int, cgroups: str, living: tuple[int, ...]) -> None:
        """`living`: the trees that a former helper may have heard of."""
        os.set_blocking(fd, False)
        self._fd = fd
        self._cgroups = cgroups
        self._living = set(living)
        self._in_cgroup = set[int]()
        self._ended = asyncio.Event()
        self._rest = b""
        asyncio.get_running_loop().add_reader(fd, self._read)

    async def all_dead(self) -> bool:
        """Wait until the supervisor and all watchdogs are dead. Returns whether every tree is proven dead."""
        await self._ended.wait()
        if self._living - self._in_cgroup:
            return False
        cgroups = [Cgroup(Path(f"{self._cgroups}{tree}")) for tree in self._living]
        while not all(cgroup.is_empty() for cgroup in cgroups):
            for cgroup in cgroups:
                cgroup.kill()
            await sleep(LOOK_EVERY_S)
        for cgroup in cgroups:
            cgroup.remove()
        return True

    def _read(self) -> None:
        try:
            data = os.read(self._fd, MESSAGE.size * READ_MESSAGES)
        except BlockingIOError:
            return
        if not data:
            asyncio.get_running_loop().remove_reader(self._fd)
            self._ended.set()
        self._rest += data
        whole = len(self._rest) // MESSAGE.size * MESSAGE.size
        for state, tree in MESSAGE.iter_unpack(self._rest[:whole]):
            match state:
                case TreeState.MAY_LIVE:
                    self._living.add(tree)
                case TreeState.IN_CGROUP:
                    self._in_cgroup.add(tree)
                case TreeState.DEAD:
                    self._living.discard(tree)
        self._rest = self._rest[whole:]
