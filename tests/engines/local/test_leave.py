"""The result of a leave that the local engine has to repeat."""

import shutil

import pytest

from incumbent.engines.local.store import LocalStore
from tests.engines.leading import lead, opened


@pytest.mark.linux
async def test_a_leave_returns_none_if_the_directory_is_deleted_during_it(tmp_path, monkeypatch):
    def remove_and_delete(store, member):
        monkeypatch.undo()
        removed = store.remove(member)
        shutil.rmtree(tmp_path / "elections")
        return removed

    async with opened(f"local://{tmp_path}/elections") as engine:
        _, claimed = await lead(engine)
        monkeypatch.setattr(LocalStore, "remove", remove_and_delete)
        assert await engine.leave(claimed.member) is None
