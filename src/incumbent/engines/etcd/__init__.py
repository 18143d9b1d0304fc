"""The engine on an etcd, 3.4 or newer, over its JSON gateway::

    etcd://10.0.0.1:2379,10.0.0.2:2379/prefix

Without a prefix, or with one, elections lie where etcd's own lie: ``etcdctl elect NAME`` and ``etcdctl elect /prefix/NAME``.
Optional: a login (``etcd://user:password@…``), ``names=plain``, and TLS: ``tls=1`` or ``tls_ca``, ``tls_certificate``, ``tls_key``.
"""

from incumbent.engines.api import Engine
from incumbent.engines.etcd.layout import EtcdLayout
from incumbent.engines.etcd.settings import ENDPOINTS_MAX, OPTIONS, EtcdSettings, parse
from incumbent.engines.password import PasswordFunction
from incumbent.engines.url import EngineUrl
lazy from incumbent.engines.etcd.engine import EtcdEngine

__all__ = ["ENDPOINTS_MAX", "OPTIONS", "connect", "open_engine", "parse", "read_settings"]

type OpenArguments = (
    tuple[EtcdSettings, EtcdLayout, float] | tuple[EtcdSettings, EtcdLayout, float, PasswordFunction]
)
"""The arguments of `EtcdEngine.open`. They are plain tuples, because pickles contain them in this form."""


def read_settings(url: str | EngineUrl, password_function: PasswordFunction | None = None) -> OpenArguments:
    """The function stays outside `EtcdSettings`, which is serialized into each session's reference."""
    settings, layout, call_timeout_s = parse(url, password_function)
    if password_function is None:
        return settings, layout, call_timeout_s
    return settings, layout, call_timeout_s, password_function


async def connect(url: str) -> Engine:
    """Raises InvalidInput naming the part of the URL and the fix, EngineUnavailable when no member with a quorum behind it
    answers, NotAllowed when the login is refused."""
    return await open_engine(parse(url))


async def open_engine(arguments: OpenArguments) -> Engine:
    return await EtcdEngine.open(*arguments)
