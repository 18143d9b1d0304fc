"""An engine that a frozen program lacks is reported with the fix."""

import sys

import pytest

from incumbent.engines.registry import check_url
from incumbent.errors import Unsupported


def test_an_engine_that_was_not_bundled_is_named(monkeypatch):
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    monkeypatch.setitem(sys.modules, "incumbent.engines.etcd", None)
    check_url("redis://localhost/0")
    with pytest.raises(Unsupported, match="engines.etcd is not in this frozen program.*--collect-submodules"):
        check_url("etcd://localhost:2379")
