"""The engine for MySQL and MariaDB: `RecordEngine` on one InnoDB table.

    mysql://user:password@host:3306/database?table=incumbent_records&ssl-mode=VERIFY_IDENTITY

Each request is one statement in autocommit mode, so a paused client never holds a row lock. It doesn't use GET_LOCK,
which a proxy or a failover loses.
"""

from incumbent.engines.api import Engine
from incumbent.engines.mysql.settings import OPTIONS, MysqlSettings
from incumbent.system.requirements import require
lazy from incumbent.engines.mysql.engine import open_on_table

__all__ = ["OPTIONS", "check_driver", "connect", "open_engine", "read_settings"]

read_settings = MysqlSettings.parse


async def connect(url: str) -> Engine:
    """Open the engine, and create its table if it is missing. Raises InvalidInput, Unsupported, NotAllowed, EngineUnavailable."""
    return await open_engine(read_settings(url))


async def look(url: str) -> Engine:
    """Like `connect`, but create nothing. Raises NeverUsed if the table is missing."""
    return await open_engine(read_settings(url), look=True)


async def open_engine(settings: MysqlSettings, *, look: bool = False) -> Engine:
    check_driver(settings)
    return await open_on_table(settings, may_create=not look)


def check_driver(_: MysqlSettings) -> None:
    # Its `__version__` imitates mysqlclient's.
    require("pymysql", "PyMySQL", "1.2", needed_by="mysql://", attribute="VERSION_STRING")
