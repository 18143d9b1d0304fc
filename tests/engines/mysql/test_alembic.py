"""The manual's filter for Alembic, on the tables that the engine and the fence really create."""

from contextlib import closing

import pytest
import sqlalchemy
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.runtime.environment import EnvironmentContext

from incumbent.fencing.mysql import Fence
from tests.engines.leading import opened
from tests.examples import ROOT, blocks
from tests.servers.mysql import mysql

pytestmark = pytest.mark.slow


def dropped_tables(connection, script):
    context, models = EnvironmentContext(Config(), None), sqlalchemy.MetaData()
    exec(script, {"context": context, "connection": connection, "target_metadata": models})
    changes = compare_metadata(context.get_context(), models)
    return {table.name for change, table in changes if change == "remove_table"}


def documented_filter():
    (script,) = (each for each in blocks(ROOT / "docs/guides/fencing.md", "python") if "include_name" in each)
    return script


async def test_autogenerate_with_the_documented_filter_drops_only_the_applications_tables():
    with mysql() as server:
        async with opened(server.url()):
            with closing(Fence(server.connect, "jobs")) as fence:
                fence.create_table()
        server.ask("CREATE TABLE obsolete (id int PRIMARY KEY)")
        database = sqlalchemy.create_engine(
            "mysql+pymysql://", creator=server.connect, poolclass=sqlalchemy.NullPool
        )
        with database.connect() as connection:
            unfiltered = dropped_tables(connection, "context.configure(connection=connection)")
            assert unfiltered == {"obsolete", "incumbent_records", "incumbent_fence"}
            assert dropped_tables(connection, documented_filter()) == {"obsolete"}
