"""Renew and end the leases of sessions, and keep them away from etcd's deposed leaders.

An etcd leader that stalls doesn't see the renewals that its successor accepts. When it resumes, it can revoke the leases
that it knows, while their holders still lead (etcd issue 15247). The fix in 3.4.31 and 3.5.13 covers a stalled disk, but
3.7 still does this after a pause of the whole process.

A deposed leader can't know a lease that was granted in a later Raft term. So a renewal only counts if the lease was granted
in the current term, and after each election in etcd, the session's keys move to a new lease. They keep their names and
create revisions.

A session's id is the id of its first lease. The session's key tells which lease it has now, and another key which
one it had before, so that anyone can end a session in the middle of a move. Only one client
at a time should renew a session, because another one can't tell whether a move has finished.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from incumbent.engines.etcd.layout import EtcdLayout, moved_lease
from incumbent.engines.etcd.reference import EtcdReference
from incumbent.engines.etcd.store import EtcdStore
from incumbent.engines.transactions.lost_answers import until_known
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded, SessionGone
from incumbent.ids import LeaseId
from incumbent.kv.api import Compare, Condition, Is, OperationResult, PutKey, Range, Txn
from incumbent.system.tasks import start_task
from incumbent.text import get_logger

logger: Final = get_logger("incumbent")
SESSIONS_MAX: Final = 16_384
"""Sessions whose leases are remembered. The others are looked up again."""
ROUNDS_MAX: Final = 8
"""How often one call repeats a step because another request changed the session's lease or its keys."""
MOVE_KEYS_MAX: Final = 64
"""Keys in one transaction. By default, etcd accepts 128 operations."""
MOVES_MAX: Final = 4
"""The most transactions that one session's move sends at once."""
type Countdown = Callable[[], float]
"""Returns the seconds that a call has left."""


@dataclass(slots=True)
class _Lease:
    id: LeaseId
    term: int = 0  # the lease was granted in this Raft term or a later one
    source: LeaseId | None = None  # the previous lease, until it is known to have no keys
    moving: asyncio.Task[None] | None = None


class SessionLeases:
    """Call `close` when done."""

    def __init__(self, store: EtcdStore, layout: EtcdLayout, timeout_s: float) -> None:
        self._store = store
        self._layout = layout
        self._timeout_s = timeout_s
        self._leases: dict[LeaseId, _Lease] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def granted(self, session: LeaseId, term: int) -> None:
        """Record that the session's first lease was granted in `term` or later, which saves a move."""
        lease = self._lease(session)
        if lease.id == session:
            lease.term = term

    def current(self, session: LeaseId) -> LeaseId:
        """The lease for the session's new keys. It can be out of date if another client renews the session."""
        known = self._leases.get(session)
        return session if known is None else known.id

    async def renew(self, session: LeaseId, ttl_s: float) -> tuple[int, OperationResult]:
        """Return the revision at which the session was opened, and the incarnation.

        Raises SessionGone, EngineUnavailable, Overloaded. A move continues if this call is cancelled.
        """
        try:
            return await self._renew(session, ttl_s, _countdown(self._timeout_s))
        except OutcomeUnknown as error:
            raise EngineUnavailable(f"the session is still moving to a new lease: {error}") from error

    async def _renew(self, session: LeaseId, ttl_s: float, left_s: Countdown) -> tuple[int, OperationResult]:
        lease = self._lease(session)
        proof = Txn(then=(Range(self._layout.session_key(session)), Range(self._layout.incarnation_key)))
        idle = self._layout.idle(session)
        for _ in range(ROUNDS_MAX):
            await self._finish_move(session, lease, left_s())
            renewed = lease.id
            renewal = await self._store.renew(renewed, ttl_s, proof, idle, timeout=left_s())
            found, incarnation, *_ = renewal.result.results
            if not found.kvs or not found.kvs[0].lease:
                self._leases.pop(session, None)
                raise SessionGone("the session has ended")
            (key,) = found.kvs
            target = moved_lease(session, renewal.term)
            if lease.id != renewed:  # a concurrent renewal has begun a move
                continue
            if key.lease != renewed:  # another client moved it
                lease.id, lease.term = key.lease, renewal.term if key.lease == target else 0
            elif lease.term < renewal.term:
                await self._store.grant(target, renewal.ttl_s, timeout=left_s())
                if lease.id == renewed:
                    lease.id, lease.term, lease.source = target, renewal.term, renewed
            else:
                return key.create_revision, incarnation
        raise EngineUnavailable("etcd elected a new leader during each attempt to renew")

    async def _finish_move(self, session: LeaseId, lease: _Lease, timeout_s: float) -> None:
        if lease.source is None:
            return
        if lease.moving is None or lease.moving.done():
            lease.moving = self._start_move(session, lease, lease.source)
        moving = lease.moving
        await asyncio.wait({moving}, timeout=timeout_s)
        if not moving.done() or moving.cancelled():
            raise EngineUnavailable("the session is still moving to a new lease")
        moving.result()

    async def _move(self, session: LeaseId, lease: _Lease, source: LeaseId) -> None:
        """Attach all keys of `source` to the new lease.

        The session's key moves first, which rejects later joins under `source`. A key list from the current Raft
        term that lacks this key therefore includes every member. If `source` ends before it is empty, members may
        have been deleted with it, so the session counts as ended.
        """
        loop = asyncio.get_running_loop()
        began_s, moved = loop.time(), 0
        await self._record_previous(session, source, lease.id)
        keys = [self._layout.session_key(session)]
        for _ in range(ROUNDS_MAX):
            await self._attach(keys, source, lease.id)
            moved += len(keys)
            attached = await self._store.attached(source, lease.term, timeout=self._timeout_s)
            if attached is None:
                raise SessionGone("the session has ended")
            if not attached:
                lease.source = None
                logger.info(
                    "etcd is in Raft term %d: moved %d keys of session %x to lease %x in %.3f s",
                    *(lease.term, moved, session, lease.id, loop.time() - began_s),
                )
                return
            keys = attached
        raise EngineUnavailable("the session's previous lease still has keys")

    async def _record_previous(self, session: LeaseId, source: LeaseId, target: LeaseId) -> None:
        """Once the session's key has moved, nothing else leads to `source`. The condition voids a delayed request."""
        command = Txn(
            conditions=(Condition(self._layout.session_key(session), Compare.LEASE, Is.EQUAL, source),),
            then=(PutKey(self._layout.previous_key(session), b"%x" % source, target),),
        )
        await until_known(lambda left_s: self._store.submit(command, timeout=left_s), self._timeout_s)

    async def _attach(self, keys: Sequence[bytes], source: LeaseId, target: LeaseId) -> None:
        async def attach(batch: Sequence[bytes]) -> None:
            alive, _ = await until_known(
                lambda left_s: self._store.move(batch, source, target, timeout=left_s), self._timeout_s
            )
            if not alive:
                raise SessionGone("the session has ended")

        batches = [keys[start : start + MOVE_KEYS_MAX] for start in range(0, len(keys), MOVE_KEYS_MAX)]
        for start in range(0, len(batches), MOVES_MAX):
            some = batches[start : start + MOVES_MAX]
            for error in await asyncio.gather(*map(attach, some), return_exceptions=True):
                if error is not None:
                    raise error

    async def end(self, reference: EtcdReference, *, timeout: float) -> bool:
        """As `revoke_session`, and also ends the members that an unfinished move has left behind."""
        lease = self._lease(reference.lease)
        ended = await revoke_session(self._store, reference, lease.source, timeout=timeout)
        self._leases.pop(reference.lease, None)
        return ended

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _lease(self, session: LeaseId) -> _Lease:
        lease = self._leases.pop(session, None) or _Lease(session)
        self._leases[session] = lease
        if len(self._leases) > SESSIONS_MAX:
            # An unfinished move must not be forgotten, unless there is nothing else.
            settled = (
                each for each, known in self._leases.items() if known.source is None and each != session
            )
            del self._leases[next(settled, next(iter(self._leases)))]
        return lease

    def _start_move(self, session: LeaseId, lease: _Lease, source: LeaseId) -> asyncio.Task[None]:
        task = start_task(self._move(session, lease, source), name="incumbent maintains an etcd lease")
        self._tasks.add(task)
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # the next renewal retries


async def revoke_session(
    store: EtcdStore, reference: EtcdReference, source: LeaseId | None = None, *, timeout: float
) -> bool:
    """Revoke a session's first, previous and current lease, and `source`. Returns False if the session had already ended.

    The current lease ends last, because its keys lead a repeated call to the previous one.
    Raises as `EtcdStore.submit`.
    """
    left_s = _countdown(timeout)
    ended = await store.revoke(reference.lease, timeout=timeout)
    if reference.root is None:
        return ended
    layout = EtcdLayout(reference.root)
    look = Txn(then=(Range(layout.session_key(reference.lease)), Range(layout.previous_key(reference.lease))))
    try:
        if source is not None:
            await store.revoke(source, timeout=left_s())
        for _ in range(ROUNDS_MAX):
            current, previous = (await store.read(look, timeout=left_s())).results
            if not current.kvs or not current.kvs[0].lease:
                return ended
            for lease in (*(int(kv.value, 16) for kv in previous.kvs), current.kvs[0].lease):
                ended |= await store.revoke(LeaseId(lease), timeout=left_s())
    except (EngineUnavailable, Overloaded) as error:
        raise OutcomeUnknown(f"the session may have another lease: {error}") from error
    raise OutcomeUnknown("the session moved during each attempt to end it")


def _countdown(seconds: float) -> Countdown:
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    return lambda: deadline - loop.time()
