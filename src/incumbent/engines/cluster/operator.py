"""Raises the incarnation of the built-in cluster, for operators."""

from incumbent.engines.cluster import RemoteSettings, read_settings
from incumbent.engines.cluster.remote import open_remote


async def bump(url: str) -> int:
    """An embedded voter's URL reaches its peers, and starts no voter. Raises as `registry.bump`, and NotAllowed."""
    at = read_settings(url)
    if not isinstance(at, RemoteSettings):
        at = RemoteSettings(list(at.peers.values()), at.cluster, at.tls, None, at.insecure)
    engine = await open_remote(at.seeds, at.cluster, at.tls, at.read_secrets(), insecure=at.insecure)
    try:
        return await engine.bump()
    finally:
        await engine.close()
