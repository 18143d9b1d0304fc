"""Parses redis:// URLs. Imports little, because the guardian imports it."""

import re
import ssl
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import unquote

from incumbent.engines.password import Password, PasswordFunction
from incumbent.engines.redis.wire import TIMEOUT_S
from incumbent.engines.socket_url import SOCKET_FORM
from incumbent.engines.tls import TLS_OPTIONS, ClientTls
from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput
from incumbent.net.address import Address

_REDIS_PY_FILES: Final = {
    "ssl_ca_certs": "tls_ca",
    "ssl_certfile": "tls_certificate",
    "ssl_keyfile": "tls_key",
}
_IGNORED: Final = (
    *(
        "socket_timeout",
        "socket_connect_timeout",
        "socket_keepalive",
        "retry_on_timeout",
        "health_check_interval",
    ),
    *("max_connections", "decode_responses", "encoding", "protocol", "client_name"),
    *("socket_read_size", "retry_on_error", "encoding_errors", "legacy_responses", "lib_name", "lib_version"),
)
"""They configure the application's own client, and do not affect where or as whom it connects."""
_SENTINEL_OPTIONS: Final = ("sentinel_username", "sentinel_password", "sentinel_password_file")
SENTINEL_PORT: Final = 26379
OPTIONS: Final = (
    *("accept", "namespace", "timeout", *TLS_OPTIONS, "tls_verify"),
    *("password_file", "master_name", *_SENTINEL_OPTIONS),
    *("db", "username", "password", "ssl", "ssl_cert_reqs", "ssl_check_hostname", *_REDIS_PY_FILES),
    *_IGNORED,
)
_SWITCH: Final = {
    **dict.fromkeys(("1", "true", "yes", "t", "y"), True),
    **dict.fromkeys(("0", "false", "no", "f", "n"), False),
}
_CERT_REQS: Final = {
    **dict.fromkeys(("required", "cert_required", "optional", "cert_optional"), True),
    **dict.fromkeys(("none", "cert_none"), False),
}
ADVISORY: Final = "advisory"
_NAMESPACE: Final = re.compile(r"[A-Za-z0-9_.-]{1,64}")


@dataclass(frozen=True, slots=True)
class SentinelSettings:
    addresses: tuple[Address, ...]
    master_name: str
    user: str | None
    login: Password


@dataclass(frozen=True, slots=True)
class RedisSettings:
    """Times are seconds. `url` and `password` are secret."""

    url: str = field(repr=False)
    shown: str  # the URL without its secrets
    addresses: tuple[Address, ...]  # the hosts in the URL: a server, nodes of a Redis Cluster, or Sentinels
    host: str  # of the first one
    port: int
    database: int
    user: str | None = field(repr=False)  # may be a password that lacks its colon
    login: Password
    namespace: str
    timeout_s: float
    advisory: bool  # the caller accepts weak promises, and checks tokens
    tls: ClientTls | None
    sentinel: SentinelSettings | None

    @property
    def password(self) -> str | None:
        """The password in the URL."""
        return self.login.text

    @property
    def socket_path(self) -> str | None:
        """The Unix socket that the URL has in place of a host."""
        return _socket_path(self.host)

    @classmethod
    def parse(cls, url: str | EngineUrl, password_function: PasswordFunction | None = None) -> RedisSettings:
        """Raises InvalidInput(field="url")."""
        parsed = read_url(url)
        if "sentinel" in parsed.options:  # as tooz writes it
            fix = "list the Sentinels as hosts: redis://s1:26379,s2:26379/0?master_name=NAME"
            raise InvalidInput("url", "redis:// does not support the option 'sentinel'", fix)
        parsed.allow_options(OPTIONS)
        sentinel = _sentinel(parsed)
        if not parsed.hosts:
            raise InvalidInput("url", "contains 0 hosts", f"use redis://host:6379/0, or {SOCKET_FORM}")
        tls = _tls(parsed)
        _check_socket(parsed, tls)
        database = parsed.either("db", parsed.path.strip("/")) or "0"
        if not (database.isascii() and database.isdigit() and len(database) < 6):
            raise InvalidInput("url", "the path or db is not a database number", "use redis://host:6379/0")
        namespace = parsed.options.get("namespace", "incumbent")
        if not _NAMESPACE.fullmatch(namespace):
            raise InvalidInput(
                "url", f"namespace={namespace!r} is not a valid name", "use letters, digits, '.', '_', '-'"
            )
        accept = parsed.options.get("accept", "")
        if accept not in ("", ADVISORY):
            raise InvalidInput("url", f"accept={accept!r} is not a valid value", f"use accept={ADVISORY}")
        hosts = dict.fromkeys((host.name, host.port or 6379) for host in parsed.hosts)
        addresses = sentinel.addresses if sentinel else tuple(hosts)
        user = parsed.either("username", parsed.user)
        password = parsed.either("password", parsed.password)
        return cls(
            parsed.text,
            str(parsed),
            addresses,
            *addresses[0],
            int(database),
            user,
            password_function or Password.from_url(parsed, password),
            namespace,
            parsed.seconds("timeout", TIMEOUT_S),
            accept == ADVISORY,
            tls,
            sentinel,
        )

    def context(self) -> ssl.SSLContext | None:
        """None: no TLS. Raises InvalidInput for files that cannot be read."""
        return None if self.tls is None else self.tls.context()


def _socket_path(host: str) -> str | None:
    path = unquote(host)
    return path if path.startswith("/") else None


def _check_socket(url: EngineUrl, tls: ClientTls | None) -> None:
    if not any(_socket_path(host.name) for host in url.hosts):
        return
    if len(url.hosts) > 1 or "master_name" in url.options:
        fix = "specify only the socket of the primary, or reach Sentinels and Redis Cluster by TCP"
        raise InvalidInput("url", "has a Unix socket and several servers", fix)
    if tls is not None:
        raise InvalidInput("url", "has a Unix socket, on which Redis has no TLS", "remove the TLS options")
    if sys.platform == "win32":
        raise InvalidInput("url", "has a Unix socket, which is not available on Windows", "specify a host")


def _sentinel(url: EngineUrl) -> SentinelSettings | None:
    options = url.options
    if not options.get("master_name"):
        if any(name in options for name in ("master_name", *_SENTINEL_OPTIONS)):
            raise InvalidInput(
                "master_name", "is missing", "specify the name by which the Sentinels know the primary"
            )
        return None
    return SentinelSettings(
        tuple((host.name, host.port or SENTINEL_PORT) for host in url.hosts),
        options["master_name"],
        options.get("sentinel_username") or None,
        Password.from_url(url, options.get("sentinel_password") or None, "sentinel_password_file"),
    )


def _tls(url: EngineUrl) -> ClientTls | None:
    options = dict(url.options)
    for theirs, ours in _REDIS_PY_FILES.items():
        options[ours] = url.either(theirs, options.get(ours)) or ""
    verify = [_choice(url, "tls_verify", _SWITCH), _choice(url, "ssl_cert_reqs", _CERT_REQS)]
    check_hostname, wanted = _choice(url, "ssl_check_hostname", _SWITCH), _choice(url, "ssl", _SWITCH)
    if True in verify and False in verify:
        raise InvalidInput("url", "tls_verify contradicts ssl_cert_reqs", "remove one of them")
    if wanted is not None:
        options["tls"] = url.either("tls", str(int(wanted))) or ""
    elif any(said is not None for said in (*verify, check_hostname)):
        options.setdefault("tls", "1")
    tls = ClientTls.from_options(options)
    return tls and replace(tls, verify=False not in verify, check_hostname=check_hostname is not False)


def _choice(url: EngineUrl, option: str, meanings: Mapping[str, bool]) -> bool | None:
    """None if the option is not given."""
    value = url.options.get(option)
    if value is not None and value.lower() not in meanings:
        raise InvalidInput(
            "url", f"{option}={value[:20]!r} is not a valid value", f"use one of {', '.join(meanings)}"
        )
    return None if value is None else meanings[value.lower()]
