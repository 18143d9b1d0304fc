"""Ends PostgreSQL sessions by reference, for the guardian."""

import math
from typing import Final

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.engines.postgres.hosts import PostgresHosts
from incumbent.engines.postgres.pool import PostgresPool
from incumbent.engines.postgres.queries import end_session
from incumbent.engines.postgres.refusals import LoginRejected
from incumbent.engines.postgres.settings import PostgresSettings
from incumbent.engines.reference import Reference
from incumbent.errors import IncarnationChanged

NO_SESSION: Final = bytes(16)


def make_ender() -> PostgresEnder:
    return PostgresEnder()


class PostgresEnder(BaseEnder[Reference, PostgresPool]):
    retry_pause_s = 0.1
    retried = (*BaseEnder.retried, LoginRejected)  # the password file may be updated soon
    may_have_ended = ()  # after a lost answer, `end` reports what the next attempt finds

    def _parse(self, ref: Ref) -> Reference:
        return Reference.from_bytes(ref, "postgresql")

    def _server_of(self, reference: Reference) -> object:
        return reference.url

    def _open(self, reference: Reference) -> PostgresPool:
        return PostgresPool(PostgresHosts(PostgresSettings.parse(reference.url)), 1, idle_s=math.inf)

    async def _warm_up(self, pool: PostgresPool, _: Reference) -> None:
        await pool.ask(end_session(NO_SESSION))  # so that the server has compiled and planned it

    async def _end_once(self, pool: PostgresPool, reference: Reference) -> bool:
        query = end_session(reference.session)
        try:
            return query.read(await pool.ask(query))
        except IncarnationChanged:
            return False  # the tables are gone, and the session with them

    async def _close(self, pool: PostgresPool) -> None:
        await pool.close()
