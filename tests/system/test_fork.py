"""An engine belongs to the process that created it."""

import os

import pytest

from incumbent.errors import Unsupported
from incumbent.system.fork import OwningProcess


def test_only_the_creating_process_passes_the_check(monkeypatch: pytest.MonkeyPatch) -> None:
    owner, pid = OwningProcess(), os.getpid()
    owner.check()
    assert owner.is_current
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: pid + 1)
        with pytest.raises(Unsupported, match=f"belongs to process {pid}; after a fork"):
            owner.check()
        assert not owner.is_current
