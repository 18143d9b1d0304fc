"""Long queues on etcd."""

import pytest

from incumbent.errors import EngineUnavailable
from tests.engines.leading import opened
from tests.servers.etcd import etcd

pytestmark = pytest.mark.slow


async def test_a_server_without_a_majority_does_not_confirm_a_distant_members_place(tmp_path):
    """Its revision may be old, and the client would take that for a restore."""
    with etcd(tmp_path, 3) as server:
        kept, *others = server.clients
        async with opened("etcd://{}:{}/app?timeout=1".format(*server.clients[kept])) as engine:
            sessions = [await engine.open_session(60, f"member {number}") for number in range(3)]
            members = [await engine.join(session, "g", "r", b"") for session in sessions]
            assert (await engine.claim(members[-1])).is_distant
            for name in others:
                server.kill(name)
            with pytest.raises(EngineUnavailable):
                await engine.claim(members[-1])
