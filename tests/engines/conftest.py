"""Fixtures for tests on a server that a module shares: the module's own fixture `server` says which."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.engines.candidates import Candidates, candidates
from tests.engines.leading import opened


@pytest.fixture
def url(server: Any) -> str:
    """Elections of its own for each test."""
    return server.new_url()


@pytest.fixture
async def engine(url: str) -> AsyncIterator[Any]:
    async with opened(url) as engine:
        yield engine


@pytest.fixture
def standing(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Candidates]:
    with candidates(tmp_path, request.module.TTL_S) as standing:
        yield standing


@pytest.fixture
def no_promotion_wait(monkeypatch):
    """Terms may start immediately on a promoted PostgreSQL. `test_postgres_standbys` covers the wait."""
    monkeypatch.setattr("incumbent.engines.postgres.standbys.Standbys.check", lambda _: None)
