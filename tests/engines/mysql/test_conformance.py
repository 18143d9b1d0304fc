"""The MySQL engine passes the suite on a real server: with the default settings, and with unusual ones."""

import asyncio
import time
from contextlib import asynccontextmanager
from itertools import cycle
from unittest.mock import patch

import pytest

from incumbent.engines.mysql import connect
from incumbent.engines.records import engine as record_engine
from incumbent.testing import CHECKS, run_check
from tests.servers.mysql import PRIMARY, mysql

pytestmark = pytest.mark.slow
every_check = pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
UNUSUAL = {
    "sql_mode": "ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH",
    "character_set_server": "latin1",
    "collation_server": "latin1_german2_ci",
    "transaction_isolation": "READ-UNCOMMITTED",
    "autocommit": 0,
    "completion_type": "RELEASE",
    "wait_timeout": 1,
    "default_storage_engine": "MyISAM",
    "max_allowed_packet": "1M",
    "max_join_size": 10,
    "init_connect": "SET sql_safe_updates = 1, sql_select_limit = 1",
    "log_bin": "binlog",
    "sync_binlog": 1,
    "binlog_format": "STATEMENT",
}


class MysqlService:
    ttl_s = 1.0  # opening a session takes a new connection and three commits
    ttl_long_s = 600.0
    expiry_late_max_s = 0.5
    patience_s = 5.0
    groups_per_page = 5

    def __init__(self, server, names=(PRIMARY,)):
        self._server = server
        self._names = cycle(names)
        self._restarts = len(names) == 1

    @asynccontextmanager
    async def service(self):
        with patch.object(record_engine, "GROUPS_PER_PAGE", self.groups_per_page):
            yield self

    async def client(self):
        return await connect(f"{self._server.url(next(self._names))}?poll=0.03")

    def now_s(self):
        return time.monotonic()

    async def pass_time(self, seconds):
        await asyncio.sleep(seconds)

    async def restart(self):
        if self._restarts:
            self._server.kill()
            self._server.start()
        return True

    async def kill(self, client):
        await client.store.raw.close()
        return True


@pytest.fixture(scope="module")
def server():
    with mysql() as server:
        yield server


@pytest.fixture(scope="module")
def unusual():
    with mysql(**UNUSUAL) as server:
        yield server


@every_check
async def test_the_mysql_engine_conforms(check, server):
    assert not await run_check(check, MysqlService(server))


@pytest.mark.long
@every_check
async def test_the_servers_settings_do_not_matter(check, unusual):
    assert not await run_check(check, MysqlService(unusual))
