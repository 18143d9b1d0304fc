"""Ends MySQL sessions by reference, for the guardian."""

from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.mysql.store import MysqlStore
from incumbent.engines.records.ender import RecordEnder


def make_ender() -> RecordEnder:
    return RecordEnder("mysql", lambda url: MysqlStore(MysqlSettings.parse(url), keeps_connections=True))
