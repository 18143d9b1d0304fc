"""The engine on ZooKeeper 3.5 and newer, which others run::

    zookeeper://user:password@host:2181,host:2181,host:2181/services

The path is the node below which everything lies (``/incumbent`` when there is none): the election ``scheduler`` queues at
``/services/scheduler``, where kazoo's Election and Lock queue too. Optional: ``layout=curator``, to queue with Curator's
candidates instead; ``tls=1``, or the PEM files ``tls_ca``, ``tls_certificate`` and ``tls_key``.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from incumbent.engines.zookeeper.settings import OPTIONS, parse, parse_text
from incumbent.errors import Unsupported

__all__ = ["OPTIONS", "check_engine_url", "connect"]

if TYPE_CHECKING:
    from incumbent.engines.api import Engine


def check_engine_url(url: str) -> None:
    """See `registry.check_url`."""
    parse_text(url)
    _require_driver()


async def connect(url: str) -> Engine:
    """Raises InvalidInput naming the part of the URL and the fix, EngineUnavailable when no server with a quorum behind it
    answers, NotAllowed, Unsupported when kazoo is not installed."""
    return await _open(url, look=False)


async def look(url: str) -> Engine:
    """As `connect`, for reading only: no node is created. Raises InvalidInput when there is nothing to read."""
    return await _open(url, look=True)


async def _open(url: str, *, look: bool) -> Engine:
    settings = parse(url)
    _require_driver()
    from incumbent.engines.zookeeper.engine import ZooKeeperEngine

    return await ZooKeeperEngine.open(settings, look=look)


def _require_driver() -> None:
    try:
        import_module("kazoo")
    except ImportError as error:
        raise Unsupported("zookeeper:// needs kazoo: pip install 'incumbent[zookeeper]'") from error
