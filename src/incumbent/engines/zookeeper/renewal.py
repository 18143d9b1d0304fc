"""Renew a session by attaching to it over a new connection, and never through a server that would shorten it.

A server reduces the timeout of each session that attaches to its own `maxSessionTimeout`, and the ensemble counts by that figure from then
on. Example: a session of 30 s attaches through a server with a bound of 4 s. It ends 4 s later, even if the answer was lost, while its
leader counts 30 s: two would lead. So a server must first show on another connection, the *sample*, that it grants the whole timeout.
The sample is the connection on which the session is attached to that server already, or a new session opened for this purpose.

Once the new connection is open, the sample is asked a question. The answer shows that the server's process still runs, and so the new
connection leads to the same process: no other could listen at that address.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from incumbent.engines.zookeeper import session_connection, wire
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.session_connection import SessionConnection
from incumbent.engines.zookeeper.settings import Address, ZooKeeperSettings
from incumbent.errors import EngineUnavailable, OutcomeUnknown, SessionGone
from incumbent.system.unmocked import sleep

ROOM_TRIES: Final = 50
ROOM_PAUSE_S: Final = 0.01
"""Attempts to connect after another connection was closed, since the server notices that only after a moment."""


async def attach(
    settings: ZooKeeperSettings,
    address: Address,
    reference: ZooKeeperReference,
    xids: Iterator[int],
    former: SessionConnection | None,
    *,
    instead: bool,
) -> SessionConnection:
    """Attach through that server. `former` is the session's last connection. With `instead`, it may be closed first when the server
    accepts no further connection; then it may happen that the server accepts none at all.

    Raises EngineUnavailable, SessionGone.
    """
    timeout_ms = reference.timeout_ms
    reusable = former is not None and former.address == address and not former.over
    sample = former if reusable else None
    sample = sample or await session_connection.attach(settings, address, timeout_ms, 0, wire.NOBODY)
    leave = sample.close if reusable else sample.end
    try:
        granted_ms = sample.attached.timeout_ms
        if granted_ms != timeout_ms:
            raise EngineUnavailable(
                f"{_name(address)} grants a timeout of {granted_ms} ms, but the session needs {timeout_ms} "
                "ms; restore the server's min/maxSessionTimeout, or change the candidates' ttl"
            )
        try:
            made = await _attach_beside(settings, sample, reference, xids)
        except EngineUnavailable as error:
            await _check_serves(sample)
            if not instead:
                raise _full(address) from error
            leave()
            made = await _attach_instead(settings, address, reference, xids)
    finally:
        if not reusable:
            leave()
    if made.attached.timeout_ms != timeout_ms:  # the address leads to several servers with different bounds
        made.close()
        raise SessionGone(
            f"{_name(address)} shortened the session from {timeout_ms} to {made.attached.timeout_ms} ms; "
            "use the same min/maxSessionTimeout on all servers"
        )
    return made


async def _attach_beside(
    settings: ZooKeeperSettings, sample: SessionConnection, reference: ZooKeeperReference, xids: Iterator[int]
) -> SessionConnection:
    """Attach to the server process that the sample is connected to. Raises EngineUnavailable, SessionGone."""
    try:
        stream = await session_connection.dial(settings, sample.address, at=sample.peer)
    except asyncio.CancelledError:
        sample.close()  # the caller gave up; the name may have another address by the next attempt
        raise
    try:
        await _check_serves(sample)
    except BaseException:
        stream[1].close()
        raise
    timeout_ms, session, password = reference.timeout_ms, reference.session, reference.password
    return await session_connection.attach_over(
        stream, settings, sample.address, timeout_ms, session, password, xids
    )


async def _check_serves(sample: SessionConnection) -> None:
    """Raises EngineUnavailable."""
    try:
        (answer,) = await sample.ask(wire.exists("/"))
    except BaseException:
        sample.close()  # a late answer would be taken for the answer to the next question
        raise
    if isinstance(answer, OutcomeUnknown):
        sample.close()
        raise EngineUnavailable(f"{_name(sample.address)} has stopped serving: {answer}") from answer


async def _attach_instead(
    settings: ZooKeeperSettings, address: Address, reference: ZooKeeperReference, xids: Iterator[int]
) -> SessionConnection:
    """Connect in the place of the connection that was closed. The server showed a moment ago which timeout it grants, and it cannot have
    restarted since.

    Raises EngineUnavailable, SessionGone."""
    for _ in range(ROOM_TRIES):
        await sleep(ROOM_PAUSE_S)
        with suppress(EngineUnavailable):
            return await session_connection.attach(
                settings, address, reference.timeout_ms, reference.session, reference.password, xids
            )
    raise _full(address)


def _full(address: Address) -> EngineUnavailable:
    return EngineUnavailable(
        f"{_name(address)} accepts no more connections from this host; raise its maxClientCnxns"
    )


def _name(address: Address) -> str:
    return f"{address[0]}:{address[1]}"
