"""Each driver, crossed with each way to leave a checked transaction, behaves as the guide's table says."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fencing import leaving
from tests.fencing.packages import DRIVERS
from tests.fencing.test_docs import PAGE
from tests.servers import mysql, postgres
from tests.surroundings.programs import CORE, SRC, installed

pytestmark = pytest.mark.slow
COLUMNS = {"write": 0, "run": 1, "run_with_asyncpg": 1, "begin": 2, "session": 2}
ROWS = {
    "commit": "`commit()`",
    "rollback": "`rollback()`",
    "with": "The connection's or session's own `with`",
    "script": "A script or statement that commits",
    "autocommit": "Autocommit, without `BEGIN`",
    "lost": "A lost connection that is opened again",
}
OF_SQLALCHEMY = {
    "with": ["ResourceClosedError", "InvalidRequestError"],
    "script": ["OutcomeUnknown"],
    "autocommit": ["InvalidInput"],
}
LONG = ("connector", "mysqlclient")
"""`.ci/run` doesn't fetch these."""


def promised(cell):
    (row,) = (line for line in PAGE.read_text().splitlines() if line.startswith(f"| {ROWS[cell['way']]} |"))
    return row.strip("| ").split(" | ")[1 + COLUMNS[cell["form"]]]


def observed(cell):
    if cell["error"]:
        return "Error"
    assert cell["stored"], cell
    return "Unprotected" if cell["overtaken"] else "Protected"


@pytest.fixture(scope="module")
def postgresql_login():
    with postgres.postgres(fsync="off") as server:
        host, port = server.addresses[postgres.PRIMARY]
        yield {"host": host, "port": port, "user": postgres.USER}


@pytest.fixture(scope="module")
def mysql_login():
    with mysql.mysql(innodb_flush_log_at_trx_commit=2, sync_binlog=0) as server:
        host, port = server.addresses[mysql.PRIMARY]
        user = {"user": mysql.USER, "password": mysql.PASSWORD, "database": mysql.DATABASE}
        yield {"host": host, "port": port, **user}


@pytest.fixture
def sqlite_login(tmp_path):
    return {"database": str(tmp_path / "late.db")}


def cells_of(driver, login):
    python, paths = sys.executable, [SRC]
    if driver in ("psycopg2", "pg8000", "asyncpg"):
        paths.append(installed(DRIVERS))
    elif driver == "connector":
        paths.append(installed(mysql.CONNECTOR))
    elif driver == "mysqlclient":
        if mysql.VERSION == mysql.MARIADB:
            pytest.skip("does not apply: conda-forge's mysqlclient can't log in to MariaDB")
        python = str(mysql.mysqlclient())
        paths.append(installed(CORE, python))
    done = subprocess.run(
        [python, "-P", Path(leaving.__file__), driver, json.dumps(login)],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, paths))},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.parametrize(
    "driver", [pytest.param(each, marks=[pytest.mark.long] * (each in LONG)) for each in leaving.DRIVERS]
)
def test_a_late_write_is_rejected_or_reported_unless_the_guide_calls_it_unprotected(driver, request):
    """P33."""
    kind, _, forms = leaving.DRIVERS[driver]
    cells = cells_of(driver, request.getfixturevalue(f"{kind.__name__.lower()}_login"))
    assert len(cells) >= (len(ROWS) - 1) * len(forms)
    for cell in cells:
        form, way = cell["form"], cell["way"]
        if way in ("with", "lost") and promised(cell) == "Unprotected":
            # Some drivers close the connection at the end of `with`, and some can't open it again.
            assert cell["overtaken"] or cell["error"], cell
            assert observed(cell) == "Unprotected" or not cell["stored"], cell
        elif way == "autocommit" and promised(cell) == "Error":
            assert (cell["error"], cell["stored"]) == ("InvalidInput", False)
        else:
            assert observed(cell) == promised(cell), cell
        if form in ("begin", "session"):
            assert not cell["stored"], cell
            assert cell["error"] in OF_SQLALCHEMY.get(way, ["StaleToken"]), cell
        if form == "write" and cell["error"]:
            may_know = way == "lost" or (way == "with" and driver in ("pg8000", "connector"))
            allowed = {"OutcomeUnknown", "EngineUnavailable"} if may_know else {"OutcomeUnknown"}
            assert cell["error"] in allowed, cell
            assert cell["error"] == "OutcomeUnknown" or not cell["stored"], cell
