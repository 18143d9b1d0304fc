"""Open, renew and end sessions.

Each session has an ephemeral node, named by the request that opened it. A retry finds the session there. A renewal attaches to the
session and writes to that node.
"""

import asyncio
import math
from typing import Final

import msgspec

from incumbent.engines.api import Session
from incumbent.engines.zookeeper import session_connection, wire
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.engines.zookeeper.refusals import refusal
from incumbent.engines.zookeeper.session_connection import SessionConnection
from incumbent.engines.zookeeper.session_requests import HOST_TIMEOUT_MAX_S, SessionRequests
from incumbent.engines.zookeeper.store import NoNode, ZooKeeperStore, get, unexpected
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    InvalidInput,
    OutcomeUnknown,
    Overloaded,
    SessionGone,
    Unsupported,
)
from incumbent.ports import report_retry
from incumbent.system.unmocked import sleep

RETRY_PAUSE_S: Final = 0.02
ATTACHED_MAX: Final = 1024
"""Sessions that one engine object may have."""


class ZooKeeperSessions:
    def __init__(self, store: ZooKeeperStore) -> None:
        self._store = store
        self._requests: dict[int, SessionRequests] = {}
        self._breaks: dict[int, int] = {}  # by session: `history.breaks` when it was opened or first used
        self._has_renewed = False

    # --- opening --------------------------------------------------------------------------------------------------

    async def open(self, ttl: float, request_id: str, release_delay: float) -> Session:
        """Raises InvalidInput when ZooKeeper does not grant the TTL exactly, Unsupported, EngineUnavailable, OutcomeUnknown."""
        store = self._store
        store.check_open()
        node = store.paths.session(request_id)
        deadline_s = store.deadline_s()
        while True:
            if store.now_s() >= deadline_s:
                raise EngineUnavailable("the session's node changed during each attempt to read it")
            (found,) = await store.fresh(get(node), deadline_s=deadline_s)
            if isinstance(found, NoNode):
                made = await self._make(node, ttl, release_delay, deadline_s)
                if made is None:
                    continue  # another attempt of this request has created it
                if not self._has_renewed and not await self._try_renewal(made):
                    continue
                return Session(made.to_bytes(), ttl)
            if isinstance(found, Exception):
                raise unexpected(found)
            stored = ZooKeeperReference.from_bytes(found[0])
            reference = msgspec.structs.replace(stored, login=store.settings.login)
            if (reference.ttl, reference.release_delay) != (ttl, release_delay):
                raise InvalidInput(
                    "request_id",
                    "was already used for a session with a different ttl",
                    "use a new request id",
                )
            try:
                await self.renew(reference)
            except SessionGone:
                continue
            except IncarnationChanged:
                await self.end(reference)
                continue
            return Session(reference.to_bytes(), ttl)

    async def _try_renewal(self, made: ZooKeeperReference) -> bool:
        """Find out before any term begins whether the server can renew. Returns False if the session is lost already."""
        try:
            await self.renew(made)
        except SessionGone, IncarnationChanged:
            return False
        except EngineUnavailable as error:
            raise OutcomeUnknown(f"the session was opened, but not confirmed: {error}") from error
        return True

    async def _make(
        self, node: str, ttl: float, release_delay: float, deadline_s: float
    ) -> ZooKeeperReference | None:
        store = self._store
        if len(self._requests) >= ATTACHED_MAX:
            raise Overloaded(
                f"this engine has reached the limit of {ATTACHED_MAX} open sessions; reuse an existing session"
            )
        timeout_ms = math.ceil(round((ttl + release_delay) * 1000, 6))
        first = await self._first_connection(timeout_ms, deadline_s)
        granted = first.attached
        try:
            if granted.timeout_ms != timeout_ms:
                await first.ask(wire.Request(wire.CLOSE))
                raise InvalidInput(
                    "ttl",
                    f"plus release_delay is {timeout_ms} ms, but ZooKeeper grants {granted.timeout_ms} ms",
                    "stay within the server's limits, by default 2 to 20 ticks of 2 s (`incumbent doctor` "
                    "shows them)",
                )
            settings = store.settings
            reference = ZooKeeperReference(
                settings.root,
                node,
                granted.session,
                granted.password,
                ttl,
                release_delay,
                timeout_ms,
                settings.hosts,
                None
                if settings.tls is None
                else (settings.tls.ca, settings.tls.certificate, settings.tls.key),
                settings.login,
            )
            asked_after = store.history.newest
            create = wire.create(
                node, reference.to_store(), sequential=False, owned=settings.login is not None
            )
            try:
                async with asyncio.timeout(max(0.0, deadline_s - store.now_s())):
                    (answer,) = await first.ask(create)
            except TimeoutError as error:
                raise OutcomeUnknown("the server did not respond in time") from error
            if isinstance(answer, OutcomeUnknown):
                raise answer
            if answer.error == wire.NODE_EXISTS:
                await first.ask(wire.Request(wire.CLOSE))
                first.close()
                return None
            if answer.error == wire.NO_NODE:  # the node above it was removed
                first.end()
                await store.found(deadline_s=deadline_s)
                return None
            refused = refusal(answer.error)
            if refused is not None:
                first.end()
                raise refused
        except BaseException:
            first.close()
            raise
        store.history.committed(asked_after, answer.zxid)
        self.requests_of(reference).keep(first)
        return reference

    async def _first_connection(self, timeout_ms: int, deadline_s: float) -> SessionConnection:
        store, trouble = self._store, None
        while True:
            address = store.hosts.first
            try:
                async with asyncio.timeout(self._host_timeout_s):
                    return await session_connection.attach(
                        store.settings, address, timeout_ms, 0, wire.NOBODY
                    )
            except (EngineUnavailable, TimeoutError, SessionGone) as error:
                trouble = error
                report_retry(error)
            store.hosts.failed(address)
            if store.now_s() >= deadline_s:
                raise EngineUnavailable(f"no server responded: {trouble}")
            await sleep(RETRY_PAUSE_S)

    # --- living ---------------------------------------------------------------------------------------------------

    async def renew(self, reference: ZooKeeperReference) -> None:
        """Raises SessionGone, IncarnationChanged, Unsupported, EngineUnavailable, OutcomeUnknown."""
        requests = self.requests_of(reference)
        asked_after = self._store.history.newest
        try:
            (answer,) = await requests.do(wire.set_data(reference.node, reference.to_store()), anew=True)
        except SessionGone, Unsupported:
            await self.forget(reference.session)
            raise
        self._has_renewed = True
        if answer.error == wire.NO_NODE:
            await self.forget(reference.session)
            raise SessionGone("the session has ended")
        self._store.history.committed(asked_after, answer.zxid)
        if self._breaks[reference.session] != self._store.history.breaks:
            raise IncarnationChanged(
                "ZooKeeper was restored or emptied during this session; open a new session"
            )

    async def end(self, reference: ZooKeeperReference) -> bool:
        """Raises EngineUnavailable, OutcomeUnknown, NotAllowed."""
        store = self._store
        deadline_s, unknown, trouble = store.deadline_s(), None, None
        await self.forget(reference.session)
        while True:
            store.check_open()
            address = store.hosts.first
            try:
                async with asyncio.timeout(self._host_timeout_s):
                    ended = await session_connection.end_session(store.settings, address, reference)
                return ended or unknown is not None
            except (OutcomeUnknown, TimeoutError) as error:
                unknown = error
            except EngineUnavailable as error:
                trouble = error
                report_retry(error)
            store.hosts.failed(address)
            if store.now_s() >= deadline_s:
                if unknown is not None:
                    raise OutcomeUnknown(f"no server responded: {unknown}")
                raise EngineUnavailable(f"no server could be reached: {trouble}")
            await sleep(RETRY_PAUSE_S)

    @property
    def _host_timeout_s(self) -> float:
        """How long one server may take, so that there is time for all even if only the last one answers."""
        return min(HOST_TIMEOUT_MAX_S, self._store.call_timeout_s / (len(self._store.hosts) + 1))

    # --- keeping --------------------------------------------------------------------------------------------------

    def requests_of(self, reference: ZooKeeperReference) -> SessionRequests:
        requests = self._requests.get(reference.session)
        if requests is None:
            requests = SessionRequests(self._store.settings, self._store.hosts, reference)
            self._requests[reference.session] = requests
            self._breaks[reference.session] = self._store.history.breaks
        return requests

    def held_requests(self, session: int) -> SessionRequests | None:
        """The requests of a session; None when this engine object does not have it."""
        return self._requests.get(session)

    async def forget(self, session: int) -> None:
        requests = self._requests.pop(session, None)
        self._breaks.pop(session, None)
        if requests is not None:
            await requests.close()

    async def close(self) -> None:
        for session in list(self._requests):
            await self.forget(session)
