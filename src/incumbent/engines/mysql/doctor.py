"""Examines a MySQL or MariaDB server for `incumbent doctor`."""

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from incumbent.engines.api import CELL_BYTES_MIN, TTL_MAX_S, TTL_MIN_S
from incumbent.engines.examination import Examination, Finding, Severity, lowest_limit, plain_text
from incumbent.engines.expiry import CLOCK_USE
from incumbent.engines.inputs import NeverUsed
from incumbent.engines.mysql import check_driver
from incumbent.engines.mysql.guarantees import MysqlServer
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.records.model import EPOCH_MAX, META, MetaRecord, decoded
from incumbent.errors import InvalidInput
from incumbent.ids import TOKEN_INCARNATION_MAX
lazy from incumbent.engines.mysql.comparison import compare_servers
lazy from incumbent.engines.mysql.store import MysqlStore

OLDEST: Final = {"MySQL": (8, 0), "MariaDB": (10, 11)}
"""The oldest versions that are tested."""
_LIMITS: Final = ("max_connections", "max_user_connections")


async def examine(url: str) -> Examination:
    """Changes nothing. Raises InvalidInput, EngineUnavailable, NotAllowed."""
    settings = MysqlSettings.parse(url)
    check_driver(settings)
    store, findings = MysqlStore(settings), list[Finding]()
    try:
        is_replicating = await store.is_replicating()
        meta, identity, address = MetaRecord(), "", b""
        try:
            with suppress(NeverUsed):
                await store.prepare(may_create=False)
                records, identity, _, address, _ = await store.read([META], {})
                meta = decoded(records[META].content, MetaRecord) if records else meta
        except InvalidInput as error:
            findings.append(Finding(Severity.FAULT, "mysql-name-clash", f"{error.problem}; {error.fix}"))
        is_replaced = address in meta.addresses
        cipher = (await store.pool.run("SHOW SESSION STATUS LIKE 'Ssl_cipher'")).rows
        limits = (await store.pool.run(f"SHOW SESSION VARIABLES WHERE Variable_name IN {_LIMITS}")).rows
    finally:
        await store.close()
    findings += await compare_servers(settings)
    server = store.pool.server
    findings += _of_server(server, store.guarantees.cell_bytes_max)
    follows = is_replaced or settings.follows_promotions
    findings += _of_data(meta, identity, follows=follows, is_replicating=is_replicating)
    if len(settings.hosts) > 1 and not (settings.follows_promotions or server.quorum):
        words = "nobody leads after another listed host is promoted; add standby=asynchronous, or use one address that moves"
        findings.append(Finding(Severity.WARNING, "mysql-not-followed", words))
    if not any(value for _, value in cipher):
        hosts = (host.name for host in store.pool.settings.hosts if not host.name.startswith("/"))
        findings += plain_text("mysql", hosts, "set ssl-mode=VERIFY_IDENTITY")
    name = f"{_product(server)} {server.variables['version'].partition('-')[0]}"
    return Examination(
        server=name + (" with Galera" if server.cluster else ""),
        ttl_min_s=TTL_MIN_S,
        ttl_max_s=TTL_MAX_S,
        clock=CLOCK_USE,
        findings=tuple(findings),
        connection_limit=lowest_limit({name.decode(): int(value) for name, value in limits}),
    )


def _product(server: MysqlServer) -> str:
    return "MariaDB" if server.is_mariadb else "MySQL"


def _of_server(server: MysqlServer, cell_bytes_max: int) -> Iterator[Finding]:
    oldest = OLDEST[_product(server)]
    if tuple(map(int, re.findall(r"\d+", server.variables["version"]))) < oldest:
        words = f"this version was not tested; use {_product(server)} {oldest[0]}.{oldest[1]} or newer"
        yield Finding(Severity.WARNING, "mysql-old", words)
    if not server.is_durable:
        words = (
            "a crash can lose acknowledged writes, so that tokens repeat; set innodb_flush_log_at_trx_commit to 1, "
            "and with a binary log, sync_binlog too"
        )
        yield Finding(Severity.FAULT, "mysql-not-durable", words)
    if server.cluster:
        words = "Galera can lose committed writes when crashes and partitions coincide, so tokens may repeat; use a single server where that matters"
        yield Finding(Severity.WARNING, "mysql-galera", words)
    if server.is_multi_primary:
        words = "elections run on only one member of a multi-primary group; list all members in the URL, or use single-primary mode"
        yield Finding(Severity.WARNING, "mysql-multi-primary", words)
    if cell_bytes_max < CELL_BYTES_MIN:
        words = f"max_allowed_packet limits cells to {cell_bytes_max} bytes; raise it to at least 4 MiB"
        yield Finding(Severity.WARNING, "mysql-small-packets", words)


def _of_data(meta: MetaRecord, identity: str, *, follows: bool, is_replicating: bool) -> Iterator[Finding]:
    is_owner = bool(meta.uuid) and meta.server == identity
    if is_replicating and not is_owner:
        words = (
            "this server is a replica that accepts writes; set read_only on it, and connect to the primary. If this "
            "is the primary, and it also replicates from another server, run `incumbent engine bump URL`"
        )
        yield Finding(Severity.FAULT, "mysql-replica", words)
    elif meta.uuid and not is_owner and not follows:
        words = (
            f"the elections belong to the server {meta.server}; connect to it, or if this server has replaced it, "
            "run `incumbent engine bump URL`"
        )
        yield Finding(Severity.FAULT, "mysql-other-server", words)
    if meta.incarnation > TOKEN_INCARNATION_MAX * 3 // 4 or meta.epoch > EPOCH_MAX * 3 // 4:
        words = (
            f"tokens have used {meta.incarnation} of {TOKEN_INCARNATION_MAX} incarnations and {meta.epoch} of "
            f"{EPOCH_MAX} epochs; plan a move to another table, with new fence names for your resources"
        )
        yield Finding(Severity.WARNING, "mysql-counters-high", words)
