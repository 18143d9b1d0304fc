"""The statements that follow a commit of `ringing`'s functions, and send its notifications unless they are quiet.

They check for other members after the commit, because a transaction doesn't see a waiter that joins a semaphore's queue while it
releases a slot. They are plain SQL, so a role that can't create functions uses them too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from incumbent.engines import quiet
from incumbent.engines.postgres import ringing
from incumbent.engines.postgres.connection import Value
from incumbent.engines.postgres.functions import IF_OWN
from incumbent.engines.postgres.settings import PostgresSettings

_LOCK_TIMEOUT: Final = b"SET LOCAL lock_timeout = %d"
"""The first transaction's settings have ended. A backend that waited for the server-wide lock would outlast its client."""
_BEFORE_CHECKS: Final = (
    b"SET LOCAL transaction_isolation = 'read committed'; SET LOCAL synchronous_commit = off; "
)
"""A read can prune a page, which would make the commit wait for a flush while it holds that lock."""
_COLLECTING: Final = frozenset(["update", "write_cells", "remove", "end_sessions", "leave_others"])
_WATCHED_CELLS: Final = ", ".join(f"'{name}'" for name in quiet.WATCHED_CELLS).encode()
_HAS_MEMBERS: Final = b"EXISTS (SELECT FROM %s.member WHERE team = %s OFFSET %d)"
_HAS_CELLS: Final = b"EXISTS (SELECT FROM %s.cell WHERE team = %s AND name IN (%s))"
_ALWAYS: Final = b"true"


class AfterCommit:
    """Builds the statements for one transaction."""

    def __init__(self, settings: PostgresSettings, literal: Callable[[Value], bytes]) -> None:
        self._channel = settings.schema
        self._schema = settings.quoted.encode()
        self._literal = literal
        self._joins = dict[bytes, None]()  # each statement once
        self._reasons = list[bytes]()  # conditions under which the collected notifications are sent
        self._reads_tables = False

    def add(self, operation: str, values: tuple[Value, ...], *, is_busy: bool) -> None:
        if operation == "stand":
            self._joins[self._notify_join(str(values[1]), is_busy=is_busy)] = None
        elif operation.partition("+")[0] in _COLLECTING:
            self._reasons.append(_ALWAYS if is_busy else self._reason(operation, values))

    def statements(self, set_role: bytes, lock_timeout_ms: int) -> bytes:
        """Return the SQL that follows COMMIT, which may be empty."""
        statements = [*self._joins, *self._notify_collected()]
        if not statements:
            return b""
        settings = _BEFORE_CHECKS if self._reads_tables else b""
        return b"; " + settings + set_role + b"; ".join([_LOCK_TIMEOUT % lock_timeout_ms, *statements])

    def _notify_join(self, group: str, *, is_busy: bool) -> bytes:
        """A join concerns only its own group and rarely fails, so it collects nothing, which is cheaper."""
        if is_busy or not quiet.may_be_quiet(group):
            return b"NOTIFY %s, %s" % (self._schema, self._literal(group))
        channel = self._literal(self._channel)
        return b"SELECT pg_notify(%s, %s) WHERE %s" % (
            channel,
            self._literal(group),
            self._is_watched(group, 1),
        )

    def _notify_collected(self) -> Iterable[bytes]:
        send = ringing.SEND % self._schema
        if _ALWAYS in self._reasons:
            yield b"SELECT " + send
        elif self._reasons:
            yield b"SELECT CASE WHEN %s THEN %s::text ELSE %s END" % (
                b" OR ".join(self._reasons),
                send,
                ringing.DISCARD,
            )

    def _reason(self, operation: str, values: tuple[Value, ...]) -> bytes:
        if operation.startswith("end_sessions"):
            return ringing.HAS_GROUPS
        group = str(values[0])
        if not quiet.may_be_quiet(group):
            return _ALWAYS
        if operation.startswith("write_cells"):
            return self._is_watched(group, 0)
        if not operation.endswith(IF_OWN):
            return _ALWAYS
        if operation.startswith("update"):
            return self._is_watched(group, 1)
        if (queue := quiet.queue_of_slot(group)) is None:
            return self._is_watched(group, 0)
        return self._is_watched(group, 0) + b" OR " + _HAS_MEMBERS % (self._schema, self._literal(queue), 0)

    def _is_watched(self, group: str, own_members: int) -> bytes:
        self._reads_tables = True
        name = self._literal(group)
        has_others = _HAS_MEMBERS % (self._schema, name, own_members)
        return has_others + b" OR " + _HAS_CELLS % (self._schema, name, _WATCHED_CELLS)
