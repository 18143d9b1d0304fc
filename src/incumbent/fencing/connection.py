"""Where an SQL fence gets its connection, and who may use it: one fence at a time, and only in the process that opened it."""

import ctypes
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final
from weakref import WeakValueDictionary

from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.fencing.drivers import behind_proxy, pool_of
from incumbent.fencing.turn import Turn
from incumbent.system import callbacks, native
from incumbent.system.fork import call_in_child

ACCEPTED: Final = (
    "pass a PEP 249 connection, or a function that opens one: for SQLAlchemy, engine.raw_connection; "
    "with a psycopg pool, the connection inside `with pool.connection() as connection`"
)


class ConnectionTurn:
    """Admits one of the fences that share a connection. Otherwise one would end the other's transaction."""

    def __init__(self, connection: object) -> None:
        self.connection = connection  # while it lives, no other object has its id
        self._lock = threading.Lock()
        self._user: tuple[int, str] | None = None  # the thread, and the name of its fence

    def acquire(self, name: str, wait_s: float) -> None:
        """Raises InvalidInput inside another fence's block, and EngineUnavailable after `wait_s`."""
        thread = threading.get_ident()
        user = self._user
        if user is not None and user[0] == thread:
            raise InvalidInput(
                "connection",
                f"is already in a transaction of the fence {user[1]!r}",
                "end that block first, check the second token inside it, or give each fence its own connection",
            )
        if not self._lock.acquire(timeout=wait_s):
            raise EngineUnavailable(
                f"{name}: a write through another fence on this connection did not finish in {wait_s} s"
            )
        self._user = (thread, name)

    def release(self) -> None:
        self._user = None
        self._lock.release()


class KnownConnections:
    """What all fences of this process know about their connections, by id."""

    def __init__(self) -> None:
        self.inherited: set[int] = set()
        self.on_forked()
        call_in_child(self)

    def on_forked(self) -> None:
        self.lock = native.new_lock()
        self._turns = WeakValueDictionary[int, ConnectionTurn]()

    def turn_of(self, connection: object) -> ConnectionTurn:
        with self.lock:
            return self._turns.setdefault(id(connection), ConnectionTurn(connection))

    def inherit(self, connection: object) -> None:
        """Keep the parent's connection from being finalized, even at exit.

        mysqlclient would end the parent's session, and SQLite and SQLAlchemy's pool would roll back its transaction.
        """
        self.inherited.add(id(connection))
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(connection))


_known: Final = KnownConnections()


class ConnectionSource:
    """One fence's connection. `source` is that connection, or a function that opens one."""

    def __init__(self, source: Any, name: str) -> None:
        is_given = hasattr(source, "cursor")
        if not is_given and not callable(source):
            raise InvalidInput("connection", "is neither a connection nor a function", ACCEPTED)
        self.connect: Final[Callable[[], Any] | None] = None if is_given else source
        self.current: Any = source if is_given else None
        self.fence_turn = Turn(name)
        self.was_open_at_fork = False
        self._pool = pool_of(self.connect)  # in `on_forked`, the child may already have replaced it
        self._parents_pool: object = None
        self._name = name
        self.pid = os.getpid()
        self._connection_turn: ConnectionTurn | None = None
        call_in_child(self)

    def on_forked(self) -> None:
        if self.current is not None:
            _known.inherit(self.current)
        if self.connect is not None:
            self.was_open_at_fork |= self.current is not None
            self._parents_pool = self._pool
            self.current = None
            self.fence_turn = Turn(self._name)
            self.pid = os.getpid()

    def check_process(self) -> None:
        """Raises InvalidInput in a forked child, unless it can open its own connection."""
        if os.getpid() == self.pid:
            return
        if self.connect is None:
            raise opened_before_fork()
        with _known.lock:  # uWSGI forks without calling Python's hooks
            if os.getpid() != self.pid:
                self.on_forked()

    def check_pool(self) -> None:
        """Raises InvalidInput if `connect` could return one of the parent's idle connections."""
        if self._parents_pool is not None and pool_of(self.connect) is self._parents_pool:
            raise InvalidInput(
                "connection",
                "would come from a pool that was created before a fork",
                "call engine.dispose(close=False) in the child",
            )

    def connection_turn(self) -> ConnectionTurn:
        connection = behind_proxy(self.current)
        if self._connection_turn is None or self._connection_turn.connection is not connection:
            self._connection_turn = _known.turn_of(connection)
        return self._connection_turn

    def adopt(self, connection: Any) -> None:
        """Use what `connect` has returned. Raises InvalidInput."""
        callbacks.finished("connection", connection, fix="use a blocking driver")
        if id(connection) in _known.inherited:
            raise opened_before_fork()
        if not hasattr(connection, "cursor"):
            with suppress(Exception):  # it may have no such method
                connection.close()
            problem = f"the function returned a {type(connection).__name__}, which has no cursor()"
            raise InvalidInput("connection", problem, ACCEPTED)
        self.current = connection
        self._pool = pool_of(self.connect)

    def close(self, *, is_usable: bool = False) -> None:
        """Close the connection if the fence opened it, so that the next call opens a new one."""
        if self.connect is None or self.current is None:
            return
        connection = self.current
        self.current = None
        self._connection_turn = None
        with suppress(Exception):  # it may be lost or closed already
            if not is_usable and hasattr(connection, "invalidate"):
                connection.invalidate()  # SQLAlchemy's pool would return it again
            connection.close()


def opened_before_fork() -> InvalidInput:
    """Two processes on one connection would read each other's responses."""
    return InvalidInput(
        "connection",
        "was opened before a fork",
        "give the fence a function that opens a new one, or end the child with os._exit",
    )
