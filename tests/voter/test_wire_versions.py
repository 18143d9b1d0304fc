"""Voters and clients of releases up to 0.3.0 are rejected, and learn the wire versions of both sides."""

import pytest
from msgspec.structs import replace

from incumbent.errors import ProtocolViolation
from incumbent.voter.client.voter_connection import VoterConnection
from incumbent.voter.transport.connection import LIMITS
from incumbent.voter.transport.formation import client_hello
from incumbent.voter.transport.frames import Refuse, RefuseCode, encode_frame
from tests.voter.cluster import CLUSTER
from tests.voter.test_secrets import listener
from tests.voter.test_transport import peers, talk

FIX = "only incumbent's voters and clients may connect here, and their releases may differ by one at most"


@pytest.mark.parametrize("highest", [1, 2], ids=["0.1.0", "0.2.0 and 0.3.0"])
@pytest.mark.parametrize("kind", ["voter", "client"])
async def test_an_old_hello_is_rejected_with_both_versions(kind, highest):
    async with peers("a", "b") as (a, b):
        hello = b.hello if kind == "voter" else client_hello("app")
        responses = await talk(a.address, encode_frame(replace(hello, versions=(1, highest))))
        problem = f"the other side speaks versions 1 to {highest}, and this side 3 to 3"
        assert responses == [Refuse(RefuseCode.PROTOCOL, "frame", problem, FIX)]
        assert a.network.connected() == {"b": True}
        assert not a.lost


async def test_a_client_reports_the_rejection_by_an_old_voter():
    """Such a voter rejects the hello itself, because its lowest version is too high."""
    problem = "the other side speaks versions 3 to 3, and this side 1 to 2"
    async with listener(["refuse", "protocol", "frame", problem, "use the same version"]) as (address, heard):
        with pytest.raises(ProtocolViolation, match=problem):
            await VoterConnection.dial(CLUSTER, address, LIMITS)
    assert heard[0][:2] == ["hello", [3, 3]]
