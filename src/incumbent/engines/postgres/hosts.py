"""Chooses among the servers of a URL.

Each server gets its share of the timeout, so that a silent one leaves time for the next. The server that worked last is tried first.
"""

import asyncio
import os
import random
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

import psycopg

from incumbent.engines.postgres.connection import PostgresConnection
from incumbent.engines.postgres.refusals import LoginRejected, translated
from incumbent.engines.postgres.settings import HostParameters, PostgresSettings
from incumbent.engines.single_writer import SingleWriter
from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput, NotAllowed
from incumbent.net.resolver import resolve
from incumbent.system.response_timeout import ResponseTimeout

RESOLVED: Final = "hostaddr"
SHARED_POOL: Final = (
    "if the application uses the same pool, its open transactions can block renewals and locks; "
    "give incumbent a separate pool, with its own database alias or user"
)


class PostgresHosts:
    """The servers of one URL. All connections of an engine share it, and so share which server works."""

    def __init__(
        self,
        settings: PostgresSettings,
        refuse_second_writer: Callable[[str, bytes], Coroutine[Any, Any, None]] | None = None,
    ) -> None:
        self.settings = settings
        self.single_writer = SingleWriter()
        self._refuse_second_writer = refuse_second_writer
        self.generation = 0
        self.hides_wal = False  # on the latest connection
        self.on_lost: Callable[[], object] = bool  # called if the server has closed an idle connection
        self._worked: HostParameters | None = None
        self._suspected: HostParameters = {}
        self._pooled = False

    @property
    def timeout_hint(self) -> str:
        """To append to the message about a timeout."""
        return f" from a connection pool: {SHARED_POOL}" if self._pooled else ""

    def forget(self) -> None:
        """Have all open connections replaced, because they may lead to a former primary."""
        self.generation += 1

    def is_current(self, link: PostgresConnection) -> bool:
        return link.generation == self.generation and not link.is_outdated

    def suspect(self, place: HostParameters) -> None:
        """Try this server last. A deposed primary may accept connections, and yet never commit."""
        self._suspected = place
        self.single_writer.forget()

    async def connect(self) -> PostgresConnection:
        """Raises EngineUnavailable, and NotAllowed for rejected credentials. Until the first success also InvalidInput."""
        generation = self.generation
        link = await self.settings.password.log_in(self._choose)
        link.generation, self._pooled, self.hides_wal = generation, link.pooled, link.hides_wal
        if self._refuse_second_writer is not None and not (link.follows or link.retired):
            refuse = partial(self._refuse_second_writer, link.name, link.database)
            try:
                await self.single_writer.check(link.database, refuse)
            except BaseException:
                link.drop()
                raise
        return link

    async def _choose(self) -> PostgresConnection:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + self.settings.timeout_s
        todo = deque(self._in_order(_places(self.settings)))
        choice = len(todo) > 1 and "target_session_attrs" not in self.settings.parameters
        failures = list[str]()
        failure: type[IncumbentError] = EngineUnavailable
        second_best: HostParameters | None = None
        while todo:
            place = todo.popleft()
            share_s = (end_s - loop.time()) / (len(todo) + (1 if second_best is None else 2))
            try:
                async with ResponseTimeout(share_s):
                    if place and RESOLVED not in place:
                        todo.extendleft(reversed(self._in_order(await _resolve(place))))
                        continue
                    link = await PostgresConnection.open(self.settings, place)
            except asyncio.CancelledError:  # often the caller's own timeout
                self.suspect(place)
                raise
            except TimeoutError:
                self.suspect(place)
                failures.append(f"{_name(place)}no connection in {share_s:.1f} s{self.timeout_hint}")
            except (OSError, IncumbentError) as error:
                if self._worked is None and isinstance(error, NotAllowed | InvalidInput):
                    raise
                self.single_writer.forget()
                failure = LoginRejected if isinstance(error, NotAllowed) else failure
                failures.append(f"{_name(place)}{error}")
            else:
                if not (link.follows or link.read_only) or not (choice or todo):
                    self._worked = place
                    if place == self._suspected:  # no other server accepts writes
                        self._suspected = {}
                    return link
                await link.close()
                if link.follows:
                    failures.append(f"{_name(place)}this server is a standby")
                else:
                    second_best = second_best or place
        if (
            second_best is not None
        ):  # a role may be read-only by default: transactions that ask for it can write
            self._worked = second_best
            return await PostgresConnection.open(self.settings, second_best)
        raise failure(f"{self.settings.shown}: {'; '.join(failures)}")

    def _in_order(self, places: Sequence[HostParameters]) -> list[HostParameters]:
        if self.settings.parameters.get("load_balance_hosts") == "random":
            places = random.sample(places, len(places))
        worked = self._worked or {}
        return sorted(
            places,
            key=lambda place: (place.items() <= self._suspected.items(), not place.items() <= worked.items()),
        )


@asynccontextmanager
async def short_connection(
    hosts: PostgresHosts, keep: Callable[[PostgresConnection], None] | None = None
) -> AsyncIterator[PostgresConnection]:
    """A connection for a few queries, within the timeout. Translates their errors.

    If they succeed, the connection is passed to `keep` instead of being closed.
    """
    settings = hosts.settings
    link, kept = await hosts.connect(), False
    try:
        async with asyncio.timeout(settings.timeout_s):
            yield link
        if keep is not None:
            keep(link)
            kept = True
    except TimeoutError as error:
        link.abort()
        raise EngineUnavailable(f"{settings.shown}: no response in {settings.timeout_s} s") from error
    except psycopg.Error as error:
        raise translated(error) from error
    finally:
        if not kept:
            await link.close()


def _places(settings: PostgresSettings) -> Sequence[HostParameters]:
    """Include the names in ``host=`` or PGHOST, which psycopg would look up on the application's executor."""
    hosts, ports, addresses, service = (
        str(settings.parameters.get(key, os.environ.get(f"PG{key.upper()}", ""))).split(",")
        for key in ("host", "port", RESOLVED, "service")
    )
    ports = ports * len(hosts) if len(ports) == 1 else ports
    are_names = all(map(_is_name, hosts))
    if any((*settings.places, *addresses, *service)) or not are_names or len(ports) != len(hosts):
        return settings.places
    return [{"host": host, "port": port or "5432"} for host, port in zip(hosts, ports, strict=True)]


def _is_name(host: str) -> bool:
    return host[:1].isalnum() and not os.path.isabs(host)  # noqa: PTH117


async def with_addresses(place: HostParameters) -> HostParameters:
    """Add all addresses of a host name, for libpq to try in turn. Raises OSError."""
    if place.get(RESOLVED) or not _is_name(place.get("host", "")):
        return place
    addresses = await resolve(place["host"])
    return {**place, "host": ",".join([place["host"]] * len(addresses)), RESOLVED: ",".join(addresses)}


async def _resolve(place: HostParameters) -> list[HostParameters]:
    """The addresses of a host name. Raises OSError."""
    return [{**place, RESOLVED: address} for address in await resolve(place["host"])]


def _name(place: HostParameters) -> str:
    return f"{place['host']}:{place['port']}: " if place else ""
