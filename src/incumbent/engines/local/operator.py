"""Raises the incarnation of a directory, after a move from another engine."""

from incumbent.engines.local import read_settings
from incumbent.engines.local.engine import LocalEngine


async def bump(url: str) -> int:
    """Raises as `registry.bump`."""
    directory, busy_timeout_s, _ = read_settings(url)
    engine = await LocalEngine.open(directory, busy_timeout_s=busy_timeout_s)
    try:
        return await engine.bump()
    finally:
        await engine.close()
