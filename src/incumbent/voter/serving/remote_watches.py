"""The watches of clients. A client is told that something changed, and reads what."""

import asyncio

from incumbent.errors import Overloaded, ProtocolViolation, WatchLost
from incumbent.system.tasks import start_task
from incumbent.voter.transport.access import AccessRules
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.transport.connection import FrameConnection
from incumbent.voter.transport.frames import Watch, WatchOver, WatchWoken, encode_frame
lazy from incumbent.voter.loop.driver import Driver


class RemoteWatches:
    """Each watch is a task. It ends with its connection, when the client ends it, or with the driver. While the client has a backlog, its
    watches wait, and then report all changes in one wake-up."""

    def __init__(self, per_connection_max: int, access: AccessRules) -> None:
        self._access = access
        self._max = per_connection_max
        self._tasks: dict[FrameConnection, dict[int, asyncio.Task[None]]] = {}

    def begin(self, connection: FrameConnection, watch: Watch, driver: Driver | None) -> None:
        """Start a watch. Raises ProtocolViolation if the client uses an id twice."""
        mine = self._tasks.get(connection)
        if mine is None:
            mine = self._tasks[connection] = {}
            closing = start_task(self._end_with(connection), name="incumbent ends watches")
            mine[-1] = closing
        if watch.id in mine or watch.id < 0:
            raise ProtocolViolation(f"watch {watch.id} is already open, or its id is invalid")
        if driver is None or driver.ended:
            connection.send_or_abort(
                WatchOver(watch.id, "this node has not joined a cluster yet, or has stopped")
            )
        elif len(mine) > self._max:
            connection.send_or_abort(
                WatchOver(
                    watch.id, f"{self._max} watches are already open, which is the limit", overloaded=True
                )
            )
        else:
            task = start_task(self._follow(connection, watch, driver), name="incumbent watches")
            mine[watch.id] = task
            task.add_done_callback(lambda _: mine.pop(watch.id, None))

    def stop(self, connection: FrameConnection, id: int) -> None:  # noqa: A002  - the watch's id
        """End a watch. It may have ended already, which the client could not know."""
        task = self._tasks.get(connection, {}).get(id)
        if task is not None and id >= 0:
            task.cancel()

    def close(self) -> None:
        for tasks in self._tasks.values():
            for task in tasks.values():
                task.cancel()

    async def _end_with(self, connection: FrameConnection) -> None:
        try:
            await connection.closed.wait()
        finally:
            for task in list(self._tasks.pop(connection).values()):
                if task is not asyncio.current_task():
                    task.cancel()

    async def _follow(self, connection: FrameConnection, watch: Watch, driver: Driver) -> None:
        changed = None
        if watch.with_keys:
            changed = ChangedKeys(lambda key: self._access.may_look(connection.who, key, None))
        try:
            async for _ in driver.watch(
                watch.key, watch.end, watch.after, holds_session=connection.holds_session, changed=changed
            ):
                keys = None if changed is None else changed.take()
                if keys == ():
                    continue
                if connection.is_backlogged:
                    keys = None
                    await _until_room(connection, changed)
                if connection.is_open and not connection.send_in_turn(
                    encode_frame(WatchWoken(watch.id, keys))
                ):
                    connection.abort()
                    return
        except WatchLost as error:
            connection.send_or_abort(WatchOver(watch.id, str(error)))
        except Overloaded as error:
            connection.send_or_abort(WatchOver(watch.id, str(error), overloaded=True))


async def _until_room(connection: FrameConnection, changed: ChangedKeys | None) -> None:
    """Collect no keys meanwhile: thousands of watches would each keep their own. The next wake-up must have none."""
    if changed is not None:
        changed.add(None)
    await connection.until_room()
    if changed is not None:
        changed.take()
