"""The engine on ZooKeeper 3.5 and newer, which others run::

    zookeeper://user:password@host:2181,host:2181,host:2181/services

The path is the node below which everything lies (``/incumbent`` when there is none): the election ``scheduler`` queues at
``/services/scheduler``, where kazoo's Election and Lock queue too. Optional: ``layout=curator``, to queue with Curator's
candidates instead; ``tls=1``, or the PEM files ``tls_ca``, ``tls_certificate`` and ``tls_key``.
"""

from incumbent.engines.zookeeper.settings import OPTIONS, ZooKeeperSettings, parse_text
from incumbent.system.requirements import require
lazy from incumbent.engines.api import Engine
lazy from incumbent.engines.zookeeper.engine import ZooKeeperEngine

__all__ = ["OPTIONS", "check_driver", "connect", "open_engine", "read_settings"]


read_settings = parse_text


async def connect(url: str) -> Engine:
    """Raises InvalidInput naming the part of the URL and the fix, EngineUnavailable when no server with a quorum behind it
    answers, NotAllowed, Unsupported when kazoo is not installed."""
    return await open_engine(read_settings(url))


async def look(url: str) -> Engine:
    """As `connect`, for reading only: no node is created. Raises InvalidInput when there is nothing to read."""
    return await open_engine(read_settings(url), look=True)


async def open_engine(settings: ZooKeeperSettings, *, look: bool = False) -> Engine:
    settings.check_files()
    check_driver(settings)
    return await ZooKeeperEngine.open(settings, look=look)


def check_driver(_: ZooKeeperSettings) -> None:
    require("kazoo.version", "kazoo", "2.11", needed_by="zookeeper://")
