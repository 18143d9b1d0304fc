"""What a server reports about itself, and which guarantees follow from that. PURE."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from incumbent.engines.api import NAME_BYTES_MAX, Guarantees
from incumbent.engines.records.model import CELLS_SHARE

CELL_BYTES_MAX: Final = 1024 * 1024
RECORD_BYTES_MAX: Final = 8 * 1024 * 1024
STATEMENT_BYTES_MAX: Final = 1024
"""The length of a write, apart from its content."""
RUN_SQL: Final = "UUID_SHORT() >> 24"
"""UUID_SHORT is a counter that begins with the server's start time, shifted by 24 bits."""
_READ_ONLY: Final = ("read_only", "innodb_read_only", "transaction_read_only", "tx_read_only")
VARIABLES: Final = (
    *_READ_ONLY,
    *("version", "max_allowed_packet", "binlog_format"),
    *("group_replication_group_name", "group_replication_single_primary_mode"),
    *("innodb_flush_log_at_trx_commit", "log_bin", "sync_binlog", "wsrep_on", "wsrep_provider"),
)
GUARANTEES: Final = Guarantees(
    linearizable=True,
    fenced=True,  # a promoted replica begins a new epoch, even if it lacks writes
    survives_partition=True,
    survives_pause=True,
    survives_clock_step=True,
    survives_failover=False,  # semisynchronous replication falls back to asynchronous
    fifo=True,
    fifo_with_foreign=False,
    detects_process_death=False,
    server_clock="observer",
    renew_writes="one",
    token_source="an epoch that rises with each promotion, then the group's counter at which the member joined",  # noqa: S106
    cell_bytes_max=CELL_BYTES_MAX,
)
"""For a single server with the default settings."""


@dataclass(frozen=True, slots=True)
class MysqlServer:
    variables: Mapping[str, str] = field(default_factory=dict)  # those of VARIABLES that it has
    cluster: str = ""  # Galera's ID
    group: str = ""  # the name of the replication group in whose majority it is

    @property
    def is_multi_primary(self) -> bool:
        return bool(self.group) and self.variables["group_replication_single_primary_mode"] == "OFF"

    @property
    def quorum(self) -> str:
        """The ID of a cluster that itself decides where writes go, or empty."""
        return "" if self.is_multi_primary else self.cluster or self.group

    @property
    def is_mariadb(self) -> bool:
        return "MariaDB" in self.variables.get("version", "")

    @property
    def identity_sql(self) -> str:
        """An expression for `StoreResponse.server`. MariaDB has no UUID, but each replica needs its own server_id."""
        if self.cluster:
            return f"'Galera {self.cluster}'"
        return "CONCAT('server_id=', @@global.server_id)" if self.is_mariadb else "@@global.server_uuid"

    @property
    def is_read_only(self) -> bool:
        return any(self.variables.get(name, "OFF") not in ("OFF", "0") for name in _READ_ONLY)

    @property
    def is_durable(self) -> bool:
        """With a binary log, crash recovery rolls back transactions that the log lacks."""
        setting = self.variables.get
        return setting("innodb_flush_log_at_trx_commit", "1") in ("1", "3") and (
            setting("log_bin") != "ON" or setting("sync_binlog") == "1"
        )

    @property
    def record_bytes_max(self) -> int:
        """Contents are sent in hexadecimal, which no SQL mode or character set affects."""
        packet = int(self.variables.get("max_allowed_packet", 4 * RECORD_BYTES_MAX))
        return max(0, min(RECORD_BYTES_MAX, (packet - STATEMENT_BYTES_MAX) // 2))

    def guarantees(self, *, follows_promotions: bool, accepts_advisory: bool) -> Guarantees:
        # Jepsen found that Galera can lose committed writes when crashes and partitions coincide.
        keeps_writes = self.is_durable and not self.cluster
        return replace(
            GUARANTEES,
            fenced=keeps_writes or accepts_advisory,
            linearizable=keeps_writes and not follows_promotions,
            survives_partition=not follows_promotions,  # the old primary may keep its own leader
            cell_bytes_max=max(
                0, min(CELL_BYTES_MAX, int(self.record_bytes_max * CELLS_SHARE) - NAME_BYTES_MAX)
            ),
        )
