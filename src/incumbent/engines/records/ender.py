"""Ends the sessions of a `RecordEngine` by reference, for the guardian."""

from collections.abc import Callable

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.records.restores import VerifiedStore
from incumbent.engines.records.sessions import RecordSessions
from incumbent.engines.records.store import RecordStore
from incumbent.engines.reference import Reference
from incumbent.errors import IncarnationChanged


class RecordEnder(BaseEnder[Reference, VerifiedStore]):
    """`make_store` returns a store for a URL, which connects when it is first used."""

    def __init__(self, scheme: str, make_store: Callable[[str], RecordStore]) -> None:
        super().__init__()
        self._scheme, self._make_store = scheme, make_store

    def _parse(self, ref: Ref) -> Reference:
        return Reference.from_bytes(ref, self._scheme)

    def _server_of(self, reference: Reference) -> object:
        return reference.url

    def _open(self, reference: Reference) -> VerifiedStore:
        return VerifiedStore(self._make_store(reference.url))

    async def _warm_up(self, store: VerifiedStore, _: Reference) -> None:
        await store.read()

    async def _end_once(self, store: VerifiedStore, reference: Reference) -> bool:
        try:
            return await RecordSessions(store).end(reference.session)
        except IncarnationChanged:
            return False  # the data is gone, and the session with it

    async def _close(self, store: VerifiedStore) -> None:
        await store.raw.close()
