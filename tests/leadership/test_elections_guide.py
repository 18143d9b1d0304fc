"""The fragments of docs/guides/elections.md run on a client. tests/test_programs.py runs its whole programs."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

import incumbent
from tests.examples import ROOT, run, sections

SECTIONS = sections(ROOT / "docs/guides/elections.md")


async def test_the_consumer_runs_only_during_the_term(tmp_path):
    (block,), started = SECTIONS["Work that starts things"], asyncio.Event()
    consumer = AsyncMock(**{"start.side_effect": started.set})
    async with incumbent.Client(tmp_path / "e") as client:
        leading = asyncio.create_task(run(block, client=client, contextlib=contextlib, consumer=consumer))
        await started.wait()
        consumer.stop.assert_not_awaited()
        leading.cancel()
        await asyncio.wait([leading])
        consumer.stop.assert_awaited_once()


def test_the_migration_runs_only_while_nobody_else_leads(tmp_path):
    (block,), migrate = SECTIONS["Lead once"], Mock()
    with incumbent.Client(tmp_path / "e") as client, incumbent.Client(tmp_path / "e") as other:
        with other.election("migration").campaign(), pytest.raises(incumbent.LockTaken):
            exec(block.replace("timeout=5", "timeout=0"), {"client": client, "migrate": migrate})
        exec(block, {"client": client, "migrate": migrate})
    migrate.assert_called_once()
