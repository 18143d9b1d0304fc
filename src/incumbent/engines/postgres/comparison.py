"""Checks that the servers in a URL have one writable database.

A promoted standby keeps its primary's system identifier, so that cannot tell two primaries apart. Their start times can.
"""

import os
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import psycopg

from incumbent.engines.comparison import ServerComparison, Signs, refuse_separate
from incumbent.engines.examination import Finding
from incumbent.engines.postgres.connection import PostgresConnection, Row
from incumbent.engines.postgres.hosts import with_addresses
from incumbent.engines.postgres.settings import HostParameters, PostgresSettings
from incumbent.engines.postgres.standbys import split_standby_names
from incumbent.engines.single_writer import SILENT_S

FIX: Final = "list only one primary and its standbys, and stop a former primary or make it read-only"
_STANDBYS: Final = b"SELECT current_setting('synchronous_standby_names'), count(*) FROM pg_stat_replication"
_SYSTEM: Final = b"SELECT system_identifier FROM pg_control_system()"


@dataclass(frozen=True, slots=True)
class _ServerIdentity:
    database: bytes
    system: Row | None  # shared by a primary and its standbys; None if this role may not read it
    is_standby: bool
    is_retired: bool


async def compare_servers(settings: PostgresSettings) -> list[Finding]:
    """Changes nothing."""
    places = _named_places(settings)
    if len(places) < 2:
        return []
    comparison = ServerComparison()
    servers = await comparison.ask(places, lambda name: _identify(settings, places[name]))
    primary_systems = {server.system for server in servers.values() if not server.is_standby}
    can_place_standbys = bool(primary_systems) and None not in primary_systems
    signs: dict[str, Signs] = {}
    for name, server in servers.items():
        if not server.is_standby:
            signs[name] = set() if server.is_retired else {server.database}
        elif server.system is None or not can_place_standbys:
            comparison.skip(name, "it is a standby, and its primary could not be identified")
        elif server.system not in primary_systems:
            signs[name] = {server.system}
    active_systems = {server.system for name, server in servers.items() if signs.get(name) and server.system}
    for name, server in servers.items():
        is_retired_primary = server.is_retired and not server.is_standby
        if is_retired_primary and server.system not in active_systems:
            comparison.skip(name, "it is read-only, and doesn't share its origin with the writable server")
    return comparison.findings(signs, FIX)


def lists_several_hosts(settings: PostgresSettings) -> bool:
    return len(_named_places(settings)) > 1


async def refuse_second_writer(settings: PostgresSettings, chosen: str, database: bytes) -> None:
    """Raises EngineUnavailable if two listed databases can commit. The host `chosen` has just shown that it has `database`."""
    places = _named_places(settings)
    comparison = ServerComparison(SILENT_S)
    servers = await comparison.ask(places, lambda name: _can_commit(settings, places[name]))
    signs = {name: {found} for name, (found, can_commit) in servers.items() if can_commit}
    if all(found != database for found, _ in servers.values()):  # it is slow, or has no connection to spare
        signs.setdefault(chosen, {database})
    refuse_separate(comparison.findings(signs, FIX))


async def _can_commit(settings: PostgresSettings, place: HostParameters) -> tuple[bytes, bool]:
    """Also returns the database. A deposed primary that waits for its synchronous standby grants nothing."""
    link = await _open(settings, place)
    try:
        if link.follows or link.retired:
            return link.database, False
        with suppress(psycopg.Error):  # some administrators hide pg_stat_replication
            ((setting, connected),) = await link.exchange(_STANDBYS, b"SELECT 1")
            if setting:
                needed, _ = split_standby_names(setting.decode())
                return link.database, int(connected or 0) >= needed
        return link.database, True
    finally:
        await link.close()


async def _identify(settings: PostgresSettings, place: HostParameters) -> _ServerIdentity:
    link = await _open(settings, place)
    system = None
    try:
        with suppress(psycopg.Error):  # a hosting service may revoke the function
            (system,) = await link.exchange(_SYSTEM, b"SELECT 1")
    finally:
        await link.close()
    return _ServerIdentity(link.database, system, link.follows, link.retired)


async def _open(settings: PostgresSettings, place: HostParameters) -> PostgresConnection:
    any_server = replace(settings, parameters={**settings.parameters, "target_session_attrs": "any"})
    return await settings.password.log_in(
        partial(PostgresConnection.open, any_server, await with_addresses(place))
    )


def _named_places(settings: PostgresSettings) -> dict[str, HostParameters]:
    return {_name(place): place for place in _listed_places(settings)}


def _listed_places(settings: PostgresSettings) -> list[HostParameters]:
    """Include the lists that the engine leaves to libpq: sockets, options and environment variables."""
    if any(settings.places):
        return list(settings.places)
    lists: dict[str, list[str]] = {}
    for key in ("host", "hostaddr", "port"):
        if text := settings.parameters.get(key, os.environ.get(f"PG{key.upper()}", "")):
            lists[key] = text.split(",")
    count = max(map(len, lists.values()), default=0)
    # One port applies to all hosts. libpq has already rejected any other difference in length.
    return [{key: values[at % len(values)] for key, values in lists.items()} for at in range(count)]


def _name(place: HostParameters) -> str:
    host = place.get("hostaddr") or place.get("host") or "localhost"
    return f"{host}:{place.get('port') or 5432}"
