"""The proof that the process trees of a dead supervisor are dead, too (`incumbent run`).

The supervisor and the watchdogs of its trees share the writing end of a pipe, and the helper process reads it (`proof_reader`). A tree's watchdog
says there that the tree may begin to live, and later that it is dead. When the pipe ends, the supervisor and all watchdogs are dead.
A tree that was not said to be dead by then may live on, so its session is left to the TTL.

Example: tree 1 is said to live, then its supervisor and its watchdog are killed together. The pipe ends, and the death of tree 1
is not proven. If its processes are known to be in a cgroup, the helper kills that, and the kernel's word for it is the proof.
"""

from enum import IntEnum
from struct import Struct
from typing import Final

from incumbent.system.linux import os

MESSAGE: Final = Struct("<Bi")


class TreeState(IntEnum):
    """What is said of a tree, with its id. Shorter than PIPE_BUF, so each message is written as a whole."""

    MAY_LIVE = 1  # written before the first process of the tree exists
    IN_CGROUP = 2  # written by that process, once it is in the cgroup of the tree
    DEAD = 3


def say(fd: int, state: TreeState, tree: int) -> None:
    """Raises OSError if the pipe is full: then nothing may be started."""
    os.write(fd, MESSAGE.pack(state, tree))


class TreeProofs:
    """The supervisor's side: the pipe, and which trees are not proven dead."""

    def __init__(self, cgroups: str) -> None:
        """`cgroups`: the path of each tree's cgroup, but for the tree's id at its end."""
        self.cgroups = cgroups
        self.living = set[int]()
        self.reading, self.writing = os.pipe()
        os.set_blocking(self.writing, False)

    def close(self) -> None:
        os.close(self.reading)
        os.close(self.writing)
