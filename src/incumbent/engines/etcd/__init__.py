"""The engine on an etcd, 3.4 or newer, over its JSON gateway::

    etcd://10.0.0.1:2379,10.0.0.2:2379/prefix

Without a prefix, or with one, elections lie where etcd's own lie: ``etcdctl elect NAME`` and ``etcdctl elect /prefix/NAME``.
Optional: a login (``etcd://user:password@…``), ``names=plain``, and TLS: ``tls=1`` or ``tls_ca``, ``tls_certificate``, ``tls_key``.
"""

from __future__ import annotations

from incumbent.engines.api import Engine
from incumbent.engines.etcd.layout import EtcdLayout
from incumbent.engines.etcd.settings import ENDPOINTS_MAX, OPTIONS, EtcdSettings, parse

__all__ = ["ENDPOINTS_MAX", "OPTIONS", "connect", "open_engine", "parse", "read_settings"]

read_settings = parse


async def connect(url: str) -> Engine:
    """Raises InvalidInput naming the part of the URL and the fix, EngineUnavailable when no member with a quorum behind it
    answers, NotAllowed when the login is refused."""
    return await open_engine(parse(url))


async def open_engine(settings: tuple[EtcdSettings, EtcdLayout, float]) -> Engine:
    from incumbent.engines.etcd.engine import EtcdEngine

    return await EtcdEngine.open(*settings)
