"""A renewal reattaches the session. test_partitions.py shows why a write would not be enough."""

import pytest

from incumbent.engines.zookeeper import renewal
from tests.engines.zookeeper.service import service


@pytest.mark.slow
async def test_every_renewal_attaches_over_a_new_connection(tmp_path, monkeypatch):
    """P47."""
    attach, attached = renewal.attach, []

    async def recorded(*arguments, **options):
        attached.append(await attach(*arguments, **options))
        return attached[-1]

    monkeypatch.setattr(renewal, "attach", recorded)
    with service(tmp_path, 1) as running:
        engine = await running.client()
        try:
            session = await engine.open_session(60.0, "request")
            for _ in range(3):
                attached.clear()
                await engine.renew(session)
                assert attached
        finally:
            await engine.close()
