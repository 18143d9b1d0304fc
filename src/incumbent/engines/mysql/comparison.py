"""Checks that the servers in a URL have one primary, or are one cluster.

Every MariaDB has the same server_id by default, and a copied MySQL the same UUID. So each writable server takes a named lock,
which needs no privilege and is not replicated. Two hosts that see the same lock are one server.
"""

import secrets
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace
from typing import Final

from incumbent.engines.comparison import ServerComparison, Signs, refuse_separate
from incumbent.engines.examination import Finding
from incumbent.engines.inputs import NeverUsed
from incumbent.engines.mysql.guarantees import MysqlServer
from incumbent.engines.mysql.pool import MysqlPool
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.mysql.store import MysqlStore
from incumbent.engines.records.model import META, MetaRecord, decoded
from incumbent.engines.single_writer import SILENT_S
from incumbent.engines.url import Host
from incumbent.errors import EngineUnavailable, Unsupported

FIX: Final = "list only one primary and its replicas, and set read_only on every replica and former primary"


async def compare_servers(settings: MysqlSettings) -> list[Finding]:
    """Changes nothing. The named locks end with their connections."""
    hosts = {str(host): host for host in settings.hosts}
    if len(hosts) < 2:
        return []
    stores = {name: MysqlStore(replace(settings, hosts=(host,))) for name, host in hosts.items()}
    locks = {name: f"incumbent-doctor-{secrets.token_hex(8)}" for name in hosts}
    comparison = ServerComparison()

    async def take_lock(name: str) -> bool:
        """Returns whether the server can grant the engine's locks."""
        store = stores[name]
        if await _is_replica(store):
            comparison.skip(name, "it is a replica or read-only; check that it follows a server in this URL")
            return False
        if not _cluster_of(store.pool.server):
            await store.pool.run(f"SELECT GET_LOCK('{locks[name]}', 0)")
        return True

    async def signs_of(name: str) -> Signs:
        store = stores[name]
        if cluster := _cluster_of(store.pool.server):
            return {cluster}
        seen = {lock for lock in locks.values() if await _is_taken(store, lock)}
        if locks[name] not in seen:
            raise Unsupported("it does not keep a named lock between two statements")
        return seen

    async with AsyncExitStack() as stack:
        for store in stores.values():
            stack.push_async_callback(store.close)
        can_grant = await comparison.ask(stores, take_lock)
        primaries = [name for name in can_grant if can_grant[name]]
        return comparison.findings(await comparison.ask(primaries, signs_of), FIX)


async def refuse_second_writer(settings: MysqlSettings, chosen: Host, server: MysqlServer) -> None:
    """Raises EngineUnavailable if two listed servers can grant locks. `chosen` has just accepted a login, and is writable."""
    others = {str(host): host for host in settings.hosts if host != chosen}

    async def log_in(name: str) -> MysqlServer:
        """Fails on a read-only server."""
        with closing(MysqlPool(replace(settings, hosts=(others[name],)))) as pool:
            await pool.run("SELECT 1")
            return pool.server

    writable = await ServerComparison(SILENT_S).ask(others, log_in)
    own_cluster = _cluster_of(server)
    rivals = [
        others[name]
        for name, found in writable.items()
        if not own_cluster or _cluster_of(found) != own_cluster
    ]
    refuse_separate(await compare_servers(replace(settings, hosts=(chosen, *rivals))))


async def _is_replica(store: MysqlStore) -> bool:
    """Whether it is read-only, or replicates without owning the elections, as one side of a pair does."""
    try:
        await store.pool.run("SELECT 1")
    except EngineUnavailable:
        if store.pool.read_only_servers:
            return True
        raise
    if _cluster_of(store.pool.server):
        return False
    if store.pool.server.variables.get("group_replication_group_name"):
        raise EngineUnavailable("it is not in the majority of its replication group")
    meta = MetaRecord()
    identity = ""
    with suppress(NeverUsed):
        await store.prepare(may_create=False)
        response = await store.read([META], {})
        identity = response.server
        if response.records:
            meta = decoded(response.records[META].content, MetaRecord)
    if meta.uuid and meta.server == identity:
        return False
    if await store.is_replicating():
        return True
    if store.pool.server.is_mariadb:
        return False
    if await store.applies_a_log():
        return True
    # MySQL can hide its replication from this user. With standby=asynchronous, such a server would take over.
    if meta.uuid and not store.follows_promotions:
        raise Unsupported("it accepts writes, and has a copy of another server's table; set read_only on it")
    return False


def _cluster_of(server: MysqlServer) -> str:
    """The ID of its Galera cluster or replication group, or empty."""
    return server.cluster or server.group


async def _is_taken(store: MysqlStore, lock: str) -> bool:
    ((holder,),) = (await store.pool.run(f"SELECT IS_USED_LOCK('{lock}')")).rows
    return holder is not None
