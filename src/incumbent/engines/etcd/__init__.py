"""The engine on an etcd, 3.4 or newer, over its JSON gateway::

    etcd://10.0.0.1:2379,10.0.0.2:2379/prefix

Without a prefix, or with one, elections lie where etcd's own lie: ``etcdctl elect NAME`` and ``etcdctl elect /prefix/NAME``.
Optional: a login (``etcd://user:password@…``), ``names=plain``, and TLS: ``tls=1`` or ``tls_ca``, ``tls_certificate``, ``tls_key``.
"""

from __future__ import annotations

from incumbent.engines.api import Engine
from incumbent.engines.etcd.settings import ENDPOINTS_MAX, OPTIONS, parse

__all__ = ["ENDPOINTS_MAX", "OPTIONS", "check_engine_url", "connect", "parse"]


def check_engine_url(url: str) -> None:
    """See `registry.check_url`."""
    parse(url)


async def connect(url: str) -> Engine:
    """Raises InvalidInput naming the part of the URL and the fix, EngineUnavailable when no member with a quorum behind it
    answers, NotAllowed when the login is refused."""
    settings, layout, timeout_s = parse(url)
    from incumbent.engines.etcd.engine import EtcdEngine

    return await EtcdEngine.open(settings, layout, timeout_s)
