"""Finds the highest level of commands that every member can read, and writes it into the log.

A leader puts a new kind of command into the log only after the log says that all members can read it. It says so only after each member has,
over an open connection.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from incumbent.ids import NodeId, name_of
from incumbent.kv.api import FIRST_LEVEL, LEVEL
from incumbent.system.unmocked import sleep
from incumbent.voter.loop.driver import Driver
from incumbent.voter.transport.formation import id_of
from incumbent.voter.transport.frames import Hello

LOOK_S: Final = 1.0
"""The interval of the checks."""


def level_of_all(me: NodeId, members: Iterable[NodeId], heard: Mapping[str, Hello]) -> int:
    """The highest level that every member can read. The first level if a member is not connected."""
    lowest = LEVEL
    for member in members:
        if member == me:
            continue
        hello = heard.get(name_of(member))
        if hello is None or id_of(hello) != member:
            return FIRST_LEVEL
        lowest = min(lowest, hello.level)
    return lowest


async def keep_level(driver: Driver, heard: Callable[[], Mapping[str, Hello]]) -> None:
    """Raise the level in the log when all members can read more. Runs until it is cancelled."""
    while True:
        await sleep(LOOK_S)
        level = level_of_all(driver.me, driver.summary().membership.everyone, heard())
        if driver.leadership.serving and level > FIRST_LEVEL:
            driver.raise_level(level)
