"""PostgreSQL at its limits: a PgBouncer pool that the application has used up, and very many locks."""

import psycopg
import pytest

from incumbent.engines.postgres.doctor import examine
from incumbent.errors import EngineUnavailable
from tests.engines.leading import lead, opened
from tests.engines.peak import killed_at_the_peak
from tests.servers.pgbouncer import pgbouncer
from tests.servers.postgres import postgres


@pytest.mark.slow
async def test_a_shared_pool_is_reported_and_a_separate_one_works():
    with postgres(fsync="off") as server, pgbouncer(server, pool_size=1) as pool:
        advice = {finding.code: finding for finding in (await examine(pool.url)).findings}[
            "postgresql-pooled"
        ]
        assert "separate pool" in str(advice)
        separate_url = pool.url.removesuffix("postgres") + "separate"
        async with opened(f"{pool.url}?timeout=1") as shared, opened(separate_url) as separate:
            await shared.roster("g")
            with psycopg.connect(pool.url) as application:
                application.execute("SELECT 1")  # its transaction stays open
                for _ in ("an open connection", "a new one"):
                    with pytest.raises(EngineUnavailable, match="give incumbent a separate pool"):
                        await shared.roster("g")
                await lead(separate)


@pytest.mark.long
@pytest.mark.peak
@pytest.mark.linux
@pytest.mark.timeout(900)
async def test_a_process_with_very_many_locks_is_killed():
    async def uses_few_connections():
        ((count,),) = server.ask("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'incumbent'")
        assert count <= 3 * (6 + 1)

    with postgres(fsync="off") as server:
        await killed_at_the_peak(
            server.url(), requested=10_000, held=10_000, at_the_peak=uses_few_connections
        )
