"""Sends concurrent joins, claims, leaves and reads in batches, so that they share a round trip and a commit.

A batch is one transaction. It collects queries until a connection is free, and each caller gets its reply after the commit. The
queries call the same functions as single ones do, so earlier releases see no difference.

Reads and writes are in separate batches. A read must not wait for a lock or a standby, and the server must not hold locks while it
sends a large value. So a claim that has to delete its member's mark is sent again as a write.

If the server rolls a batch back, each caller sends its query again alone. An invalid query or a locked row therefore fails only the
caller that it concerns. If the response is lost, every write in the batch has an unknown outcome. PgBouncer's statement mode can
have that effect too, because it closes the connection after an error.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

import psycopg

from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.hosts import PostgresHosts
from incumbent.engines.postgres.pool import (
    LOCK_WAIT_MS,
    PostgresPool,
    PostgresQuery,
    PostgresReply,
    PostgresTransaction,
    RowLocks,
)
from incumbent.system.tasks import start_task

QUERIES_PER_BATCH_MAX: Final = 64
QUERIES_PER_SMALL_BATCH: Final = 8
"""The limit while another connection is free. The client can then process one reply while the server works on the next batch."""
_WRITES: Final = b"""SET LOCAL lock_timeout = %(wait)d;
    SELECT FROM set_config('tcp_user_timeout', '%(timeout)d', true) WHERE version() ~ 'linux';
    SELECT FROM session WHERE id = ANY(%(sessions)s::bytea[]) ORDER BY id FOR KEY SHARE;
    INSERT INTO team (name)
    SELECT unnest(%(joined)s::text[]) AS name UNION SELECT name FROM team WHERE name = ANY(%(left)s::text[]) ORDER BY name
    ON CONFLICT (name) DO UPDATE SET changes = 0 WHERE false;
    %(queries)s; SET LOCAL lock_timeout = %(timeout)d"""
"""Takes the locks of all queries in the order that `schema` requires. The server sorts, because only it knows the collation. Inserting
a new group blocks others like a lock, so it happens in the same pass.

The rows are sent before the commit, and may not fit in the socket's buffer. Only `tcp_user_timeout` frees the locks if the client is
then paused or partitioned. Systems other than Linux would log that they lack it.

The commit gets the whole timeout, because without `ringing` it waits for all earlier commits that notify, as single queries would.
"""


class PostgresBatch(PostgresTransaction):
    """A transaction that accepts queries until it starts."""

    def __init__(self, timeout_ms: int) -> None:
        super().__init__([])
        self._timeout_ms = timeout_ms
        self._is_open = True
        self.task: asyncio.Task[list[PostgresReply]] | None = None
        self.error: BaseException | None = None
        self._callers: dict[asyncio.Future[PostgresReply | None], PostgresQuery[Any]] = {}

    def has_room(self, limit: int) -> bool:
        return self._is_open and len(self._callers) < limit

    def add(self, query: PostgresQuery[Any]) -> asyncio.Future[PostgresReply | None]:
        """The result is None if the batch failed. Cancelling the future before the start withdraws the query."""
        reply: asyncio.Future[PostgresReply | None] = asyncio.get_running_loop().create_future()
        self._callers[reply] = query
        return reply

    def cancel_if_abandoned(self) -> None:
        """Like a cancelled single query, it closes its connection, which may be dead."""
        if self.task is not None and all(reply.cancelled() for reply in self._callers):
            self._is_open = False
            self.task.cancel()

    def start(self) -> None:
        self._is_open = False
        self._callers = {reply: query for reply, query in self._callers.items() if not reply.cancelled()}
        self.queries = list(self._callers.values())

    def statements(self, link: PostgresConnection, variants: Mapping[str, str]) -> bytes:
        queries = super().statements(link, variants)
        if len(self.queries) > 1 and not self.queries[0].writes:
            return b"SET LOCAL incumbent.reading = on; " + queries
        locks = [query.locks for query in self.queries if query.locks is not None and any(query.locks)]
        if len(locks) < 2:  # a single write keeps nobody else waiting
            return queries
        values = {
            b"wait": LOCK_WAIT_MS,
            b"timeout": self._timeout_ms,
            b"queries": queries,
            b"sessions": link.literal(list({each.session for each in locks if each.session})),
            b"joined": link.literal([each.joined for each in locks if each.joined]),
            b"left": link.literal([each.left for each in locks if each.left]),
        }
        return _WRITES % values

    def finish(self, task: asyncio.Task[list[PostgresReply]]) -> None:
        callers, self._callers = (
            self._callers,
            {},
        )  # the pool keeps its latest batch, and replies can be large
        self._is_open, self.task = False, None
        self.error = (
            psycopg.OperationalError("the batch was cancelled") if task.cancelled() else task.exception()
        )
        replies = task.result() if self.error is None else [None] * len(callers)
        for caller, reply in zip(callers, replies, strict=True):
            if not caller.cancelled():
                caller.set_result(reply)


class BatchingPool(PostgresPool):
    """A pool that batches the queries which declare their `locks`, unless there is no other call."""

    def __init__(self, hosts: PostgresHosts, size: int) -> None:
        super().__init__(hosts, size)
        self._latest: dict[bool, PostgresBatch] = {}  # by whether it writes
        self._tasks = set[asyncio.Task[list[PostgresReply]]]()  # asyncio does not keep them alive

    async def _send(self, query: PostgresQuery[Any]) -> PostgresReply:
        if query.locks is None or self._pending == 1:
            return await super()._send(query)
        batch = self._latest.get(query.writes)
        limit = QUERIES_PER_SMALL_BATCH if len(self._tasks) < self._size else QUERIES_PER_BATCH_MAX
        if batch is not None and batch.has_room(limit):
            waiting = batch.add(query)
        else:
            batch = self._latest[query.writes] = PostgresBatch(self._timeout_ms)
            waiting = batch.add(query)
            # It has its own task, so that a cancelled caller does not interrupt the others.
            task = batch.task = start_task(self._run(batch), name="incumbent-batch")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            task.add_done_callback(batch.finish)
        try:
            reply = await waiting
        except asyncio.CancelledError:
            batch.cancel_if_abandoned()
            raise
        if reply is not None and reply.said == "marked":
            return await self._send(replace(query, writes=True, locks=RowLocks(left=str(query.values[0]))))
        if reply is not None:
            return reply
        if batch.refused and len(batch.queries) > 1:
            return await super()._send(query)
        assert batch.error is not None
        self._fail(query, batch, batch.error)
