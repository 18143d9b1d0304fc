"""Renew and end the leases of sessions, and keep them away from etcd's deposed leaders.

Before 3.4.31 and 3.5.13, an etcd leader that stalls doesn't see the renewals that its successor accepts. When it resumes,
it revokes all leases that it knows, while their holders still lead (etcd issue 15247). It can't know a lease that was
granted in a later Raft term. So on these versions, a renewal only counts if the lease was granted in the current term.
After each election in etcd, the session's keys move to a new lease. They keep their names and create revisions.

A session's id is the id of its first lease. The session's key tells which lease it has now.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, TypeAlias

from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.layout import EtcdLayout, moved_lease
from incumbent.engines.etcd.reference import EtcdReference
from incumbent.engines.etcd.store import EtcdStore
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded, SessionGone
from incumbent.ids import LeaseId
from incumbent.kv.api import OperationResult, Range, Txn

SESSIONS_MAX: Final = 16_384
"""Sessions whose leases are remembered. The others are looked up again."""
ROUNDS_MAX: Final = 8
"""How often one call repeats a step because another request changed the session's lease or its keys."""
MOVE_KEYS_MAX: Final = 64
"""Keys in one transaction. By default, etcd accepts 128 operations."""
Countdown: TypeAlias = Callable[[], float]
"""Returns the seconds that a call has left."""


@dataclass(slots=True)
class _Lease:
    id: LeaseId
    term: int  # the lease was granted in this Raft term or a later one
    source: LeaseId | None = None  # the previous lease, until it is known to have no keys


class SessionLeases:
    def __init__(self, store: EtcdStore, layout: EtcdLayout, history: EtcdHistory) -> None:
        self._store = store
        self._layout = layout
        self._history = history
        self._leases: dict[LeaseId, _Lease] = {}

    def granting(self, session: LeaseId) -> None:
        """Call this before the session's first lease is granted."""
        self._lease(session)

    def current(self, session: LeaseId) -> LeaseId:
        """The lease for the session's new keys. It can be out of date if another client renews the session."""
        known = self._leases.get(session)
        return session if known is None else known.id

    async def renew(self, session: LeaseId, ttl_s: float, *, timeout: float) -> tuple[int, OperationResult]:
        """Return the revision at which the session was opened, and the incarnation.

        Raises SessionGone, EngineUnavailable, Overloaded. If the call fails or is cancelled during a move, the next one finishes it.
        """
        try:
            return await self._renew(session, ttl_s, _countdown(timeout))
        except OutcomeUnknown as error:
            raise EngineUnavailable(f"the session is still moving to a new lease: {error}") from error

    async def _renew(self, session: LeaseId, ttl_s: float, left_s: Countdown) -> tuple[int, OperationResult]:
        lease = self._lease(session)
        proof = Txn(then=(Range(self._layout.session_key(session)), Range(self._layout.incarnation_key)))
        idle = self._layout.idle(session)
        for _ in range(ROUNDS_MAX):
            if lease.source is not None:
                await self._move_keys(session, lease.source, lease.id, left_s)
                lease.source = None
            renewal = await self._store.renew(lease.id, ttl_s, proof, idle, timeout=left_s())
            found, incarnation, *_ = renewal.result.results
            if not found.kvs or not found.kvs[0].lease:
                self._leases.pop(session, None)
                raise SessionGone("the session has ended")
            (key,) = found.kvs
            if key.lease != lease.id:  # another client moved it
                lease.id = key.lease
                lease.term = renewal.term if key.lease == moved_lease(session, renewal.term) else 0
            elif lease.term < renewal.term and self._store.may_revoke_early:
                target = moved_lease(session, renewal.term)
                await self._store.grant(target, renewal.ttl_s, timeout=left_s())
                lease.id, lease.term, lease.source = target, renewal.term, lease.id
            else:
                if lease.id != session:
                    await self._keep_first(session, renewal.ttl_s, left_s)
                return key.create_revision, incarnation
        raise EngineUnavailable("etcd elected a new leader during each attempt to renew")

    async def _move_keys(self, session: LeaseId, source: LeaseId, target: LeaseId, left_s: Countdown) -> None:
        """The session's key moves first, which voids all joins under `source`. A list without that key is therefore
        recent enough to contain every member. If `source` ends before it is empty, members may have ended with it."""
        keys = [self._layout.session_key(session)]
        for _ in range(ROUNDS_MAX):
            for start in range(0, len(keys), MOVE_KEYS_MAX):
                batch = keys[start : start + MOVE_KEYS_MAX]
                if not await self._store.move(batch, source, target, timeout=left_s()):
                    raise SessionGone("the session has ended")
            attached = await self._store.attached(source, timeout=left_s())
            if attached is None:
                raise SessionGone("the session has ended")
            if not attached:
                return
            keys = attached
        raise EngineUnavailable("the session's previous lease still has keys")

    async def _keep_first(self, session: LeaseId, ttl_s: int, left_s: Countdown) -> None:
        """Releases before 0.3.0 can evict a member only while the lease in its name exists. The renewal doesn't depend on it."""
        with suppress(EngineUnavailable, OutcomeUnknown, Overloaded):
            if not await self._store.keep_alive(session, timeout=left_s()):
                await self._store.grant(session, ttl_s, timeout=left_s())

    async def end(self, reference: EtcdReference, *, timeout: float) -> bool:
        """As `revoke_session`, and also ends the members that an unfinished move has left behind."""
        lease = self._leases.get(reference.lease)
        source = None if lease is None else lease.source
        ended = await revoke_session(self._store, reference, source, timeout=timeout)
        self._leases.pop(reference.lease, None)
        return ended

    def _lease(self, session: LeaseId) -> _Lease:
        lease = self._leases.pop(session, None) or _Lease(session, self._history.term)
        self._leases[session] = lease
        if len(self._leases) > SESSIONS_MAX:
            del self._leases[next(iter(self._leases))]
        return lease


async def revoke_session(
    store: EtcdStore, reference: EtcdReference, source: LeaseId | None = None, *, timeout: float
) -> bool:
    """Revoke a session's first lease, its current one, and `source`. Returns False if the session had already ended.

    Raises as `EtcdStore.submit`.
    """
    left_s = _countdown(timeout)
    ended = await store.revoke(reference.lease, timeout=timeout)
    if reference.root is None:
        return ended
    look = Txn(then=(Range(EtcdLayout(reference.root).session_key(reference.lease)),))
    try:
        if source is not None:
            await store.revoke(source, timeout=left_s())
        for _ in range(ROUNDS_MAX):
            found = (await store.read(look, timeout=left_s())).results[0].kvs
            if not found or not found[0].lease:
                return ended
            ended |= await store.revoke(found[0].lease, timeout=left_s())
    except (EngineUnavailable, Overloaded) as error:
        raise OutcomeUnknown(f"the session may have another lease: {error}") from error
    raise OutcomeUnknown("the session moved during each attempt to end it")


def _countdown(seconds: float) -> Countdown:
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    return lambda: deadline - loop.time()
