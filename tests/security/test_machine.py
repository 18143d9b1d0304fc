"""What another user of the same machine can and cannot do: SECURITY.md names these tests."""

import asyncio
import os
from pathlib import Path

import pytest

import incumbent
from tests.servers.every import EVERY


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["local", "cluster"])
def test_what_an_engine_keeps_is_its_owners_alone(engine: str, tmp_path: Path) -> None:
    """The directory and its files, whatever the umask."""

    async def lead(url: str) -> None:
        async with incumbent.connect(url) as cluster, cluster.election("e").campaign():
            pass

    umask = os.umask(0)
    try:
        with EVERY[engine](tmp_path) as url:
            asyncio.run(lead(url))
            kept = [path for path in tmp_path.iterdir() if path.is_dir()]
            assert kept
            for top in kept:
                assert top.stat().st_mode & 0o777 == 0o700
                assert [
                    path for path in top.rglob("*") if path.is_file() and path.stat().st_mode & 0o077
                ] == []
    finally:
        os.umask(umask)


def test_arguments_are_read_by_all_users_and_the_environment_is_not() -> None:
    """So a URL with a password belongs into INCUMBENT_URL."""
    assert Path("/proc/self/cmdline").stat().st_mode & 0o004
    assert not Path("/proc/self/environ").stat().st_mode & 0o077
