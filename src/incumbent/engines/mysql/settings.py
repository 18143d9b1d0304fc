"""Parses mysql:// URLs, including those of other libraries."""

import os
import re
import sys
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import unquote

from incumbent.engines.mysql.option_file import read_option_file
from incumbent.engines.password import Password, PasswordFunction
from incumbent.engines.required import AdaptableSettings
from incumbent.engines.tls import TLS_OPTIONS, ClientTls
from incumbent.engines.url import EngineUrl, Host, read_url
from incumbent.errors import InvalidInput

PORT: Final = 3306
SOCKETS: Final = ("/run/mysqld/mysqld.sock", "/var/lib/mysql/mysql.sock")
"""Where Linux distributions put the socket. The first that exists is used if no host is specified."""
_SPELLINGS: Final = {
    **{f"ssl-{part}": f"ssl_{part}" for part in ("mode", "ca", "cert", "key")},
    **dict.fromkeys(("sslmode", "sslMode"), "ssl_mode"),
    "socket": "unix_socket",
    "ssl_verify_server_cert": "ssl_verify_identity",
    "ssl_check_hostname": "ssl_verify_identity",
}
SSL_OPTIONS: Final = (
    *("ssl", "ssl_mode", "ssl_ca", "ssl_cert", "ssl_key"),
    *("ssl_verify_cert", "ssl_verify_identity", "ssl_disabled"),
)
IGNORED: Final = (
    *("charset", "collation", "use_unicode", "autocommit", "sql_mode", "init_command", "isolation_level"),
    *("connect_timeout", "read_timeout", "write_timeout", "local_infile", "binary_prefix", "compress"),
    *("conn_max_age", "conn_health_checks", "reconnect", "connection_limit", "pool_timeout", "program_name"),
    *("max_idle_connection_lifetime", "max_connection_lifetime"),
)
"""They configure the application's own driver or pool, and do not affect where or as whom it connects."""
OPTIONS: Final = (
    *("table", "timeout", "poll", "standby", "accept", "user", "password", "password_file", "database"),
    *("unix_socket", "read_default_file", "read_default_group"),
    *TLS_OPTIONS,
    *SSL_OPTIONS,
    *_SPELLINGS,
    *IGNORED,
)
_MODES: Final = ("DISABLED", "PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY")


class MysqlTls(NamedTuple):
    client: ClientTls | None  # None: disabled
    is_required: bool


@dataclass(frozen=True, slots=True)
class MysqlSettings(AdaptableSettings):
    """Times are in seconds. `url` and `options` are secret."""

    url: str = field(repr=False)
    shown: str  # the URL without its secrets
    hosts: tuple[Host, ...]  # a name that starts with "/" is a Unix socket
    user: str | None
    password: Password
    database: str
    tls: MysqlTls
    table: str
    timeout_s: float
    poll_s: float
    follows_promotions: bool
    recovers: bool  # from a replacement of the server or a loss of data, without an operator
    accepts_advisory: bool
    options: Mapping[str, str] = field(repr=False)  # under their main spellings

    @classmethod
    def parse(cls, url: str | EngineUrl, password_function: PasswordFunction | None = None) -> MysqlSettings:
        """Opens no file. Raises InvalidInput."""
        parsed = read_url(url)
        parsed.allow_options(OPTIONS)
        options = _respelled(parsed.options)
        table = options.get("table", "incumbent_records")
        if not re.fullmatch(r"[a-z0-9_]{1,64}", table):  # whether case matters depends on the server
            raise InvalidInput(
                "url", f"table={table!r} is not a valid name", "use up to 64 of a-z, 0-9 and _"
            )
        hosts, database = parsed.hosts, parsed.path.strip("/")
        if not hosts and (found := re.fullmatch(r"/(/.+|cloudsql/.+)/([^/]+)/?", parsed.path)):
            hosts, database = (Host("/" + found[1].lstrip("/"), None),), found[2]  # as in django-environ
        database = parsed.either("database", database) or ""
        if not database and not options.get("read_default_file"):
            raise _no_database()
        return cls(
            url=parsed.text,
            shown=str(parsed),
            hosts=_hosts(hosts, options.get("unix_socket")),
            user=parsed.either("user", parsed.user),
            password=password_function
            or Password.from_url(parsed, parsed.either("password", parsed.password)),
            database=database,
            tls=_tls(options),
            table=table,
            timeout_s=parsed.seconds("timeout", 5.0),
            poll_s=parsed.seconds("poll", 0.25),
            follows_promotions=_one_of(options, "standby", ("none", "asynchronous")) == "asynchronous",
            recovers=options.get("standby") != "none",
            accepts_advisory=_one_of(options, "accept", ("", "advisory")) == "advisory",
            options=options,
        )

    def requiring(self, guarantees: Collection[str]) -> MysqlSettings:
        """A takeover can't rule out that the old server still has a leader, so these guarantees turn it off."""
        if "standby" in self.options or not {"survives_partition", "linearizable"} & {*guarantees}:
            return self
        url = f"{self.url}{'&' if '?' in self.url else '?'}standby=none"  # also for the guardian
        return replace(self.parse(url), password=self.password)

    def completed(self) -> MysqlSettings:
        """Fill in what the URL omits, from the option file and the defaults. Raises InvalidInput."""
        found, hosts = self._option_file(), self.hosts
        if not re.fullmatch(r"[0-9]{1,5}", port := found.get("port", str(PORT))) or int(port) >= 1 << 16:
            raise InvalidInput("read_default_file", f"has the port {port!r}", "use a number up to 65535")
        if not hosts and found.get("host", "localhost") != "localhost":
            hosts = (Host(found["host"], None),)
        elif not hosts:
            usual = (each for each in SOCKETS if "port" not in found and Path(each).exists())
            socket = found.get("unix_socket") or os.environ.get("MYSQL_UNIX_PORT") or next(usual, None)
            # On Windows, an option file's socket is the name of a pipe, which clients don't use by default.
            hosts = (Host(socket if socket and sys.platform != "win32" else "localhost", None),)
        if not (database := self.database or found.get("database")):
            raise _no_database()
        of_tls = {name: value for name, value in found.items() if name.startswith(("ssl", "tls"))}
        if unknown := of_tls.keys() - {*SSL_OPTIONS}:
            problem = f"has the option {min(unknown)}, which the engine does not support"
            raise InvalidInput("read_default_file", problem, "use ssl-mode, ssl-ca, ssl-cert and ssl-key")
        if "ssl_ca" in of_tls:
            of_tls.setdefault("ssl_mode", "VERIFY_CA")  # as for the mysql client
        tls = _tls(of_tls | dict(self.options))
        return replace(
            self,
            hosts=tuple(Host(host.name, host.port or int(port) or PORT) for host in hosts),
            user=self.user or found.get("user"),
            database=database,
            tls=tls,
        )

    def current_password(self) -> str:
        """For a new connection. Raises InvalidInput."""
        return self.password.current() or self._option_file().get("password", "")

    def _option_file(self) -> dict[str, str]:
        if not (file := self.options.get("read_default_file")):
            return {}
        return _respelled(read_option_file(file, self.options.get("read_default_group", "client")))


def _respelled(options: Mapping[str, str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, value in options.items():
        if found.setdefault(main := _SPELLINGS.get(name, name), value) != value:
            raise InvalidInput("url", f"specifies {main} twice, in different spellings", "remove one of them")
    return found


def _hosts(hosts: tuple[Host, ...], socket: str | None) -> tuple[Host, ...]:
    hosts = tuple(
        Host(unquote(host.name), host.port) if host.name[:3].upper() == "%2F" else host for host in hosts
    )
    if sys.platform == "win32" and (socket or any(host.name.startswith("/") for host in hosts)):
        raise InvalidInput("url", "has a Unix socket, which is not available on Windows", "specify a host")
    if socket is None:
        return hosts
    if any(host.name not in ("localhost", "127.0.0.1") for host in hosts):
        raise InvalidInput("url", "has a unix_socket, and a host as well", "specify only one of them")
    return (Host(socket, None),)


def _tls(options: Mapping[str, str]) -> MysqlTls:
    """Combine our options with those of the drivers. A CA is never ignored, and stricter options win."""
    if options.keys() & TLS_OPTIONS:
        if other := options.keys() & SSL_OPTIONS:
            raise InvalidInput(
                "url", f"has both tls and {min(other)}", "use only the tls or only the ssl options"
            )
        return MysqlTls(ClientTls.from_options(options), is_required=True)
    mode = options.get("ssl_mode", "PREFERRED").upper().replace("-", "_")
    if mode not in _MODES:
        raise InvalidInput(
            "url", f"ssl-mode={mode!r} is not a valid value", f"use one of {', '.join(_MODES)}"
        )
    ca, certificate, key = (options.get(f"ssl_{part}", "") for part in ("ca", "cert", "key"))
    asked = _flag(options, "ssl_verify_identity")
    # Drivers disagree about a CA without a mode, and PyMySQL's check of the host name is the stricter one.
    identity = mode == "VERIFY_IDENTITY" or bool(ca and "ssl_mode" not in options if asked is None else asked)
    verify = identity or mode == "VERIFY_CA" or bool(ca or _flag(options, "ssl_verify_cert"))
    is_required = verify or mode == "REQUIRED" or bool(certificate or _flag(options, "ssl"))
    if mode == "DISABLED" or _flag(options, "ssl_disabled") or _flag(options, "ssl") is False:
        if is_required:
            raise InvalidInput("url", "both disables and configures TLS", "remove one of those options")
        return MysqlTls(None, is_required=False)
    if key and not certificate:
        raise InvalidInput("ssl_cert", "is missing", "specify the certificate that belongs to ssl_key")
    client = ClientTls(ca, certificate or None, key or certificate or None, verify, check_hostname=identity)
    return MysqlTls(client, is_required)


def _flag(options: Mapping[str, str], name: str) -> bool | None:
    if name not in options:
        return None
    if (value := options[name].lower()) not in ("1", "true", "on", "yes", "0", "false", "off", "no"):
        raise InvalidInput("url", f"{name}={options[name][:20]!r} is not a valid value", "use true or false")
    return value in ("1", "true", "on", "yes")


def _one_of(options: Mapping[str, str], name: str, allowed: tuple[str, ...]) -> str:
    """The first allowed value is the default."""
    if (value := options.get(name, allowed[0])) not in allowed:
        raise InvalidInput(
            "url", f"{name}={value!r} is not a valid value", f"use {' or '.join(filter(None, allowed))}"
        )
    return value


def _no_database() -> InvalidInput:
    return InvalidInput("url", "specifies no database", "use mysql://user:password@host/database")
