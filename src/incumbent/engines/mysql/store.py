"""A `RecordStore` in one InnoDB table. All values are hexadecimal literals, and all columns are binary."""

# ruff: noqa: S608 - the settings validate the table's name

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from incumbent.engines.api import Guarantees
from incumbent.engines.inputs import NeverUsed
from incumbent.engines.known_wait import known_wait
from incumbent.engines.mysql.guarantees import RUN_SQL, STATEMENT_BYTES_MAX, MysqlServer
from incumbent.engines.mysql.pool import MysqlPool, read_only
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.records.model import META
from incumbent.engines.records.store import (
    KEY_BYTES_MAX,
    VERSION_BYTES,
    KnownRecords,
    StoreResponse,
    VersionedRecord,
)
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
)

KEYS_PER_STATEMENT_MAX: Final = 512
MISSING_S_MIN: Final = 3.0
"""How long a dropped table stays missing. Loading a dump drops and creates it, and would fail if we were faster."""
COLUMNS: Final = (
    ("record_key", f"varbinary({KEY_BYTES_MAX})", "PRI"),
    ("version", f"binary({VERSION_BYTES})", ""),
    ("content", "longblob", ""),
)
_WRITABLE: Final = frozenset({b"0", b"OFF"})
_NOW_MS: Final = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000"


def schema(table: str) -> str:
    columns = ", ".join(f"{name} {kind} NOT NULL" for name, kind, _ in COLUMNS)
    return f"CREATE TABLE IF NOT EXISTS `{table}` ({columns}, PRIMARY KEY (record_key)) ENGINE=InnoDB"


class MysqlStore:
    """Connects when it is first used."""

    def __init__(self, settings: MysqlSettings, *, keeps_connections: bool = False) -> None:
        self.pool = MysqlPool(settings, keeps_connections=keeps_connections)
        self.follows_promotions = settings.follows_promotions
        self._settings = self.pool.settings
        self._table = f"`{settings.table}`"
        self._may_write = False
        self._missing_since_s: float | None = None
        self.check_address, self.disconnect = self.pool.check_address, self.pool.drop_connections
        self._declared: tuple[MysqlServer, Guarantees] | None = None

    @property
    def guarantees(self) -> Guarantees:
        if self._declared is None or self._declared[0] is not self.pool.server:
            declared = self.pool.server.guarantees(
                follows_promotions=self.follows_promotions, accepts_advisory=self._settings.accepts_advisory
            )
            self._declared = self.pool.server, declared
        return self._declared[1]

    @property
    def record_bytes_max(self) -> int:
        return self.pool.server.record_bytes_max

    async def prepare(self, *, may_create: bool, is_operator: bool = False) -> None:
        """Check that the table is ours, or create it. Raises NeverUsed if it is missing and must not be created."""
        try:
            columns = (await self.pool.run(f"SHOW COLUMNS FROM {self._table}")).rows
        except IncarnationChanged:
            if not may_create:
                raise NeverUsed(f"the table {self._settings.table} of {self._settings.shown}") from None
            if not is_operator:
                await self.check_primary()
                if self.pool.silent_hosts and not self.pool.server.cluster:
                    raise EngineUnavailable(
                        f"{self._settings.shown}: the table is missing, and is not created while a listed host that "
                        "did not respond may have it"
                    ) from None
            await self._check_privileges()
            await self.pool.run(schema(self._settings.table), writes_on="")
            return
        kinds = await self.pool.run(
            "SELECT engine FROM information_schema.tables "
            f"WHERE table_schema = DATABASE() AND table_name = '{self._settings.table}'"
        )
        found = tuple((row[0].decode(), row[1].decode().split()[0], row[3].decode()) for row in columns)
        if found != COLUMNS or (b"InnoDB",) not in kinds.rows:
            raise InvalidInput(
                "table",
                f"{self._settings.table} exists, but is not incumbent's InnoDB table",
                "add table=NAME to the URL, with a name that is free",
            )

    async def read(
        self, keys: Sequence[bytes], known: KnownRecords, *, urgent: bool = False
    ) -> StoreResponse:
        records, servers = dict[bytes, VersionedRecord](), dict[str, StoreResponse]()
        for part in self._parts(keys):
            content = _unless_known({key: known[key] for key in part if key in known})
            select = partial(self._select, content, f"record_key IN ({_hex(part)})", urgent=urgent)
            try:
                response = await select()
            except IncarnationChanged:
                if not await self._create_again():
                    raise
                response = await select()
            self._missing_since_s = None
            records |= response.records
            servers[response.server] = response
        if len(servers) > 1:
            raise EngineUnavailable(f"{self._settings.shown} led to another server during a read")
        return servers.popitem()[1]._replace(records=records)

    async def scan(
        self,
        prefix: bytes,
        after: bytes,
        limit: int,
        bytes_max: int | None = None,
        *,
        containing: bytes = b"",
    ) -> StoreResponse:
        start = f"record_key > X'{after.hex()}'" if after else f"record_key >= X'{prefix.hex()}'"
        if containing:
            start += f" AND LOCATE(X'{containing.hex()}', content)"
        content = "content" if bytes_max is None else f"IF(LENGTH(content) > {bytes_max}, '', content)"
        return await self._select(
            content, f"{start} AND record_key < X'{prefix.hex()}ff' ORDER BY record_key LIMIT {limit}"
        )

    async def write(
        self,
        server: str,
        key: bytes,
        record: VersionedRecord,
        expected: bytes | None,
        *,
        urgent: bool = False,
    ) -> bool:
        await self._check_privileges()
        version = f"X'{record.version.hex()}'"
        if expected is None:  # unlike RANDOM_BYTES, the time is the same when a replica replays the statement
            version = f"LEFT(UNHEX(SHA2(CONCAT({version}, UTC_TIMESTAMP(6)), 256)), {VERSION_BYTES})"
        values = f"version = {version}, content = X'{record.content.hex()}'"
        if expected is None:
            statement = f"INSERT INTO {self._table} SET record_key = X'{key.hex()}', {values}"
        else:
            statement = f"UPDATE {self._table} SET {values} WHERE record_key = X'{key.hex()}' AND version = X'{expected.hex()}'"
            # read_only doesn't stop an administrator. But a replica that replays statements would skip this one.
            if self.pool.server.variables.get("binlog_format") != "STATEMENT":
                statement += " AND CONCAT(@@global.read_only) IN ('0', 'OFF')"
                if record.run is not None:
                    statement += f" AND {RUN_SQL} = {int(record.run)}"
        return (await self.pool.run(statement, writes_on=server, urgent=urgent)).changed == 1

    async def delete(self, server: str, versions: Mapping[bytes, bytes], *, urgent: bool = False) -> int:
        deleted = 0
        for keys in self._parts(sorted(versions)):
            # Versions are unique, so the pairs need no matching. Without the hint, a scan could lock every row.
            statement = (
                f"DELETE {self._table} FROM {self._table} FORCE INDEX (PRIMARY) "
                f"WHERE record_key IN ({_hex(keys)}) AND version IN ({_hex(versions[key] for key in keys)})"
            )
            deleted += (await self.pool.run(statement, writes_on=server, urgent=urgent)).changed
        return deleted

    async def check_primary(self) -> bool:
        """Also rejects one side of a pair. It can't tell a failed link from a stopped partner, whose writes would conflict."""
        if await self.is_replicating():
            self.reconnect()
            raise EngineUnavailable(
                f"{self._settings.shown}: the server is a replica, although it accepts writes; connect to the primary. "
                "If this is the primary, and it also replicates from another server, run `incumbent engine bump URL`"
            )
        return self.pool.server.is_multi_primary

    def is_retired(self, server: str) -> bool:
        """A group's minority can't commit, and its majority shares every write."""
        pool = self.pool
        return server in pool.read_only_servers.values() or (
            pool.server.is_multi_primary and bool(pool.silent_hosts)
        )

    async def is_replicating(self) -> bool:
        """MySQL only reveals this reliably to a user who may read `performance_schema`."""
        status = (await self.pool.run("SHOW GLOBAL STATUS LIKE 'Slaves_running'")).rows
        if self.pool.server.is_mariadb:
            return any(value != b"0" for _, value in status)
        with suppress(NotAllowed, IncarnationChanged):
            appliers = (
                "SELECT 1 FROM performance_schema.replication_applier_status WHERE service_state = 'ON'"
            )
            return bool((await self.pool.run(f"{appliers} AND channel_name NOT LIKE 'group%'")).rows)
        once_used = f" FROM {self._table} WHERE record_key = X'{META.hex()}'"  # never prevent a first use
        return not self.follows_promotions and await self.applies_a_log(once_used)

    async def applies_a_log(self, from_clause: str = "") -> bool:
        """Needs no privilege, but misses a source whose binary log has another name."""
        log = "CONCAT(SUBSTRING_INDEX(@@log_bin_basename, '/', -1), '.000001')"
        for function in ("SOURCE_POS_WAIT", "MASTER_POS_WAIT"):  # renamed in 8.0.26
            with suppress(IncumbentError):
                found = await self.pool.run(f"SELECT {function}({log}, 4, 1){from_clause}")
                return any(events is not None for (events,) in found.rows)
        return False

    def reconnect(self) -> None:
        self.pool.reconnect()

    def count_lost_connections(self) -> int:
        return self.pool.count_lost_connections()

    async def close(self) -> None:
        self.pool.close()
        await self.pool.single_writer.close()

    async def _create_again(self) -> bool:
        """Replace a dropped table that this client has written to, unless another listed server may have it."""
        is_only_server = len(self._settings.hosts) == 1 or self.pool.server.quorum
        if not (self._settings.recovers and self._may_write and is_only_server):
            return False
        now_s = asyncio.get_running_loop().time()
        self._missing_since_s = self._missing_since_s or now_s
        if now_s < self._missing_since_s + MISSING_S_MIN:
            raise known_wait(
                IncarnationChanged(f"the table {self._table} was dropped, and will be created again")
            )
        with suppress(NotAllowed, OutcomeUnknown):
            await self.prepare(may_create=True)
            return True
        return False

    async def _select(self, content: str, condition: str, *, urgent: bool = False) -> StoreResponse:
        """The same statement shows which server responded, because a proxy can choose one for each statement."""
        rest = f", record_key, version, {content} FROM {self._table} WHERE {condition}"
        result = await self.pool.run(partial(_with_server, rest), urgent=urgent)
        records = {row[1]: VersionedRecord(row[3], row[2]) for row in result.rows}
        if not records:
            result = await self.pool.run(partial(_with_server, ""), urgent=urgent)
        *flags, run, server_ms, server = result.rows[0][0].split(b",", 4)
        if not _WRITABLE.issuperset(flags):
            self.reconnect()
            raise read_only(self._settings)
        return StoreResponse(records, server.decode(), run, result.address, int(server_ms))

    async def _check_privileges(self) -> None:
        """Before the first write. Otherwise a client could create records that it can't change or delete."""
        if self._may_write:
            return
        for statement in (
            f"INSERT INTO {self._table} SELECT * FROM {self._table} WHERE FALSE",
            f"UPDATE {self._table} SET version = version WHERE FALSE",
            f"DELETE FROM {self._table} WHERE FALSE",
        ):
            with suppress(IncarnationChanged):  # the server checks privileges before it looks for the table
                await self.pool.run(f"EXPLAIN {statement}")
        self._may_write = True

    def _parts(self, keys: Sequence[bytes]) -> Iterable[Sequence[bytes]]:
        size = max(1, min(KEYS_PER_STATEMENT_MAX, self.record_bytes_max // STATEMENT_BYTES_MAX * 2))
        return (keys[at : at + size] for at in range(0, len(keys), size))


def _with_server(rest: str, server: MysqlServer) -> str:
    state = f"@@global.read_only, @@global.innodb_read_only, {RUN_SQL}, {_NOW_MS}"
    return f"SELECT CONCAT_WS(',', {state}, {server.identity_sql}){rest}"


def _unless_known(known: KnownRecords) -> str:
    versions = [each for each in known.values() if isinstance(each, bytes)]
    cases = [f"version IN ({_hex(versions)})"] if versions else []
    for key, marks in known.items():
        if not isinstance(marks, bytes):
            found = (f"LOCATE(X'{mark.hex()}', content)" for mark in marks)
            cases.append(f"record_key = X'{key.hex()}' AND {' AND '.join(found)}")
    return f"IF({' OR '.join(cases)}, '', content)" if cases else "content"


def _hex(values: Iterable[bytes]) -> str:
    return ",".join([f"X'{value.hex()}'" for value in values])
