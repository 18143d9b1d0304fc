"""Detects a connection between two voters that a balancer has silently forgotten.

Messages travel only from the voter that dialled, and a proxy may acknowledge them without passing them on. So the other
voter sends a Pong at intervals in the unused direction, where it never waits behind a snapshot.
"""

import asyncio

from incumbent.voter.transport.connection import FrameConnection, NetworkLimits
from incumbent.voter.transport.frames import Pong


def send_pongs(connection: FrameConnection, limits: NetworkLimits) -> None:
    """For an accepted connection, until it closes."""
    if connection.is_open:
        connection.send(Pong())
        asyncio.get_running_loop().call_later(limits.pong_interval_s, send_pongs, connection, limits)


def expect_pongs(connection: FrameConnection, limits: NetworkLimits, missed: int = 0) -> None:
    """Close a dialled connection on which nothing arrives. Checks are counted, so a pause of this process counts once."""
    missed = 0 if connection.heard else missed + 1
    connection.heard = False
    if missed >= limits.pongs_missed_max:
        connection.bye()  # if the peer was only paused, it must not conclude that this voter died
    elif connection.is_open:
        asyncio.get_running_loop().call_later(
            limits.pong_interval_s, expect_pongs, connection, limits, missed
        )
