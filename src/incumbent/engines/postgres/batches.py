"""Sends concurrent joins, claims, leaves and reads as one transaction, so that they share a round trip and a commit.

A batch collects queries until a connection is free, and each caller gets its reply after the commit. The queries call the same
functions as single ones do, so earlier releases see no difference.

If the server rolls a batch back, each caller sends its query again alone. An invalid query or a locked row therefore fails only the
caller that it concerns.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

import psycopg

from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.hosts import PostgresHosts
from incumbent.engines.postgres.pool import PostgresPool, PostgresQuery, PostgresReply, PostgresTransaction

QUERIES_PER_BATCH_MAX: Final = 64
QUERIES_PER_SMALL_BATCH: Final = 8
"""The limit while another connection is free. The client can then process one reply while the server works on the next batch."""
LOCK_WAIT_MS: Final = 200
"""How long a batch waits for a lock. This is below PostgreSQL's `deadlock_timeout`, so in a deadlock the batch gives up first."""
_LOCK_ROWS: Final = b"""SET LOCAL lock_timeout = %(wait)d;
    SELECT FROM session WHERE id = ANY(%(sessions)s::bytea[]) ORDER BY id FOR KEY SHARE;
    INSERT INTO team (name)
    SELECT unnest(%(joined)s::text[]) AS name UNION SELECT name FROM team WHERE name = ANY(%(left)s::text[]) ORDER BY name
    ON CONFLICT (name) DO UPDATE SET changes = 0 WHERE false; """
"""Takes the locks of all queries in the order that `schema` requires. The server sorts, because only it knows the collation. Inserting
a new group blocks others like a lock, so it happens in the same pass."""


class PostgresBatch(PostgresTransaction):
    """A transaction that accepts queries until it starts."""

    def __init__(self) -> None:
        super().__init__([])
        self.is_open = True
        self.error: BaseException | None = None
        self._callers: dict[asyncio.Future[PostgresReply | None], PostgresQuery[Any]] = {}

    def __len__(self) -> int:
        return len(self._callers)

    def add(self, query: PostgresQuery[Any]) -> asyncio.Future[PostgresReply | None]:
        """The result is None if the batch failed. Cancelling the future before the start withdraws the query."""
        reply: asyncio.Future[PostgresReply | None] = asyncio.get_running_loop().create_future()
        self._callers[reply] = query
        return reply

    def start(self) -> None:
        self.is_open = False
        self._callers = {reply: query for reply, query in self._callers.items() if not reply.cancelled()}
        self.queries = list(self._callers.values())

    def statements(self, link: PostgresConnection) -> bytes:
        locks = [query.locks for query in self.queries if query.locks is not None and any(query.locks)]
        if not locks:  # a read-only role or server would reject `_LOCK_ROWS`
            return super().statements(link)
        values = {
            b"wait": LOCK_WAIT_MS,
            b"sessions": link.literal(list({each.session for each in locks if each.session})),
            b"joined": link.literal([each.joined for each in locks if each.joined]),
            b"left": link.literal([each.left for each in locks if each.left]),
        }
        return _LOCK_ROWS % values + super().statements(link)

    def finish(self, task: asyncio.Task[list[PostgresReply]]) -> None:
        self.is_open = False
        self.error = (
            psycopg.OperationalError("the batch was cancelled") if task.cancelled() else task.exception()
        )
        replies = task.result() if self.error is None else [None] * len(self._callers)
        for caller, reply in zip(self._callers, replies, strict=True):
            if not caller.cancelled():
                caller.set_result(reply)


class BatchingPool(PostgresPool):
    """A pool that batches the queries which declare their `locks`, unless there is no other call."""

    def __init__(self, hosts: PostgresHosts, size: int) -> None:
        super().__init__(hosts, size)
        self._latest: PostgresBatch | None = None
        self._tasks = set[asyncio.Task[list[PostgresReply]]]()  # asyncio does not keep them alive

    async def _send(self, query: PostgresQuery[Any]) -> PostgresReply:
        if query.locks is None or self._pending == 1:
            return await super()._send(query)
        batch = self._latest
        limit = QUERIES_PER_SMALL_BATCH if len(self._tasks) < self._size else QUERIES_PER_BATCH_MAX
        if batch is not None and batch.is_open and len(batch) < limit:
            waiting = batch.add(query)
        else:
            batch = self._latest = PostgresBatch()
            waiting = batch.add(query)
            # It has its own task, so that a cancelled caller does not interrupt the others.
            task = asyncio.create_task(self._run(batch), name="incumbent-batch")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            task.add_done_callback(batch.finish)
        if (reply := await waiting) is not None:
            return reply
        if batch.refused:
            return await super()._send(query)
        assert batch.error is not None
        self._fail(query, batch, batch.error)
