"""The engine on an etcd, 3.4 or newer, over its JSON gateway::

    etcd://10.0.0.1:2379,10.0.0.2:2379/prefix

Without a prefix, or with one, elections lie where etcd's own lie: ``etcdctl elect NAME`` and ``etcdctl elect /prefix/NAME``.
Optional: a login (``etcd://user:password@…``), ``names=plain``, and TLS: ``tls=1`` or ``tls_ca``, ``tls_certificate``, ``tls_key``.
"""

from __future__ import annotations

from typing import Any

from incumbent.engines.api import Engine
from incumbent.engines.etcd.settings import ENDPOINTS_MAX, OPTIONS, parse
from incumbent.engines.password import FunctionUrl
from incumbent.engines.url import EngineUrl

__all__ = ["ENDPOINTS_MAX", "OPTIONS", "connect", "open_engine", "parse", "read_settings"]


def read_settings(url: str | EngineUrl) -> tuple[Any, ...]:
    """The result of `parse`, and then any password function, which can't be stored in references like the rest."""
    return (*parse(url), url.source) if isinstance(url, FunctionUrl) else parse(url)


async def connect(url: str) -> Engine:
    """Raises InvalidInput naming the part of the URL and the fix, EngineUnavailable when no member with a quorum behind it
    answers, NotAllowed when the login is refused."""
    return await open_engine(parse(url))


async def open_engine(settings: tuple[Any, ...]) -> Engine:
    from incumbent.engines.etcd.engine import EtcdEngine

    engine = await EtcdEngine.open(*settings[:3])
    if len(settings) > 3:
        engine._gateway.login.password = settings[3]  # noqa: SLF001  - for the logins after the first
    return engine
