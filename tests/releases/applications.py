"""The stored data that 0.7.0 added, using only the API of that release."""

from tests.releases import clients
from tests.releases.quoting import Quoting


async def write_stop_snapshot(directory):
    """A journal with checksums of its outputs, and the snapshot of an orderly stop."""
    return await clients.replay_and_send(directory, Quoting(bytes.lower), "abc", linger_s=3)
