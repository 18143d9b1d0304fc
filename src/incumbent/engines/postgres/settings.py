"""Parses postgresql:// URLs into the settings of the engine and of libpq."""

import re
from dataclasses import dataclass, field
from typing import Final, Literal, cast, get_args
from urllib.parse import unquote

from incumbent.engines.password import Password, PasswordFunction
from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput

type HostParameters = dict[str, str]
"""The parameters of libpq that name a server: `host`, `port`, and `hostaddr` once the name is resolved. Empty: libpq's defaults."""
Wakeups = Literal["auto", "listen", "poll"]
Standby = Literal["none", "asynchronous", "synchronous"]
OldPrimary = Literal["running", "stopped"]
_INTEGERS: Final = (
    *("connect_timeout", "tcp_user_timeout"),
    *("keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count"),
)
LIBPQ_OPTIONS: Final = (
    *("host", "hostaddr", "port", "service", "options", "target_session_attrs", "load_balance_hosts"),
    *("sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword", "sslcertmode", "sslcrl", "sslcrldir"),
    *("sslsni", "sslnegotiation", "sslcompression", "ssl_min_protocol_version", "ssl_max_protocol_version"),
    *("channel_binding", "passfile", "require_auth", "requirepeer"),
    *("gssencmode", "krbsrvname", "gsslib", "gssdelegation"),
    *("application_name", "fallback_application_name", "min_protocol_version", "max_protocol_version"),
    *_INTEGERS,
)
"""Passed to libpq unchanged."""
_IGNORED: Final = (
    *("client_encoding", "pgbouncer", "connection_limit", "pool_timeout", "supa"),
    *("prepared_statement_cache_size", "conn_max_age", "conn_health_checks"),
    *("max_idle_connection_lifetime", "max_connection_lifetime"),
)
"""They configure the application's own driver or pool, and do not affect where or as whom it connects."""
OPTIONS: Final = (
    *("schema", "timeout", "wakeups", "poll", "standby", "assume_role", "user", "password", "dbname", "ssl"),
    *("password_file", "old_primary"),
    *LIBPQ_OPTIONS,
    *_IGNORED,
)
_DEFAULTS: Final = {
    "application_name": "incumbent",
    # A proxy may drop a quiet connection silently.
    "keepalives_idle": "30",
    "keepalives_interval": "10",
    "keepalives_count": "3",
}
_SOCKET_IN_PATH: Final = re.compile(r"(//[^/]+|/cloudsql/[^/]+)/[^/]")
"""django-environ writes a socket's directory before the database, as in //cloudsql/INSTANCE/app."""
_SCHEMA: Final = re.compile(r"[a-z_][a-z0-9_]{0,62}")


@dataclass(frozen=True, slots=True)
class PostgresSettings:
    """Times are seconds. `url` and `parameters` are secret: they contain the password."""

    url: str = field(repr=False)
    shown: str  # the URL without its secrets
    places: tuple[HostParameters, ...]
    parameters: dict[str, str] = field(repr=False)  # of libpq, for every server
    schema: str
    timeout_s: float
    wakeups: Wakeups
    poll_s: float
    standby: Standby
    role: str | None = None  # assumed in every transaction
    password: Password = field(default_factory=Password)
    old_primary: OldPrimary = "running"  # its state when a standby is promoted

    @property
    def quoted(self) -> str:
        """The schema's name in quotes, because it may be an SQL keyword."""
        return f'"{self.schema}"'

    @classmethod
    def parse(
        cls, url: str | EngineUrl, password_function: PasswordFunction | None = None
    ) -> PostgresSettings:
        """Raises InvalidInput(field="url")."""
        parsed = read_url(url)
        parsed.allow_options(OPTIONS)
        schema = parsed.options.get("schema", "incumbent")
        if not _SCHEMA.fullmatch(schema) or schema.startswith("pg_"):
            raise InvalidInput("url", f"schema={schema!r} is not a valid name", "use a-z, 0-9 and _")
        parameters = {name: parsed.options[name] for name in LIBPQ_OPTIONS if name in parsed.options}
        for name in _INTEGERS:
            if not re.fullmatch(r"-?[0-9]+(\.0)?", parameters.get(name, "0")):
                raise InvalidInput("url", f"{name}={parameters[name]!r} is not valid", "use a whole number")
        if "fallback_application_name" in parameters:
            parameters.setdefault("application_name", parameters["fallback_application_name"])
        places = _places(parsed)
        if places and unquote(places[0]["host"]).startswith(
            "/"
        ):  # libpq resolves a socket's directory itself
            parameters |= {
                part: ",".join(unquote(place[part]) for place in places) for part in ("host", "port")
            }
            places = ()
        database = parsed.path.strip("/")
        if re.fullmatch(r"cloudsql/[^/]+:([^/]+|\d+/.*)", database):
            raise InvalidInput(
                "url", "has a port or no database in its path", "use /cloudsql/INSTANCE/DATABASE"
            )
        if _SOCKET_IN_PATH.match(parsed.path) and not parsed.hosts and "host" not in parameters:
            parameters["host"], _, database = f"/{database}".rpartition("/")
        named = {
            "user": parsed.either("user", parsed.user),
            "password": parsed.either("password", parsed.password),
            "dbname": parsed.either("dbname", database),
            "sslmode": _sslmode(parsed),
        }
        parameters.update({name: value for name, value in named.items() if value is not None})
        for name, value in _DEFAULTS.items():
            parameters.setdefault(name, value)
        return cls(
            parsed.text,
            str(parsed),
            places or ({},),
            parameters,
            schema,
            parsed.seconds("timeout", 5.0),
            cast(Wakeups, _one_of(parsed, "wakeups", get_args(Wakeups))),
            parsed.seconds("poll", 0.25),
            cast(Standby, _one_of(parsed, "standby", get_args(Standby))),
            parsed.options.get("assume_role") or None,
            password_function or Password.from_url(parsed, named["password"]),
            cast(OldPrimary, _one_of(parsed, "old_primary", get_args(OldPrimary))),
        )


def _places(url: EngineUrl) -> tuple[HostParameters, ...]:
    """The hosts before the URL's path. The option `port` applies to those that have none."""
    if url.hosts and url.options.keys() & {"host", "hostaddr"}:
        raise InvalidInput(
            "url",
            "specifies hosts twice",
            "if you use host= or hostaddr=, remove the host before the path: postgresql://user:password@/dbname?host=HOST",
        )
    port = url.options.get("port") or "5432"
    for each in [port] if url.hosts else filter(None, port.split(",")):
        if not (re.fullmatch(r"[0-9]{1,5}", each) and 0 < int(each) < 1 << 16):
            raise InvalidInput("url", f"port={port!r} is not valid", "use a number from 1 to 65535")
    if url.options.get("port") and any(host.port not in (None, int(port)) for host in url.hosts):
        raise InvalidInput("url", f"port={port} contradicts the port of a host", "remove one of them")
    return tuple({"host": host.name, "port": str(host.port or port)} for host in url.hosts)


def _sslmode(url: EngineUrl) -> str | None:
    """JDBC, asyncpg and several providers write ``ssl=``."""
    ssl, mode = url.options.get("ssl"), url.options.get("sslmode")
    if ssl is None:
        return mode
    if ssl.lower() in ("true", "1"):
        if mode in ("disable", "allow", "prefer"):
            raise InvalidInput("url", f"ssl={ssl} contradicts sslmode={mode}", "remove one of them")
        return mode or "verify-full"  # as in JDBC
    return url.either("sslmode", "disable" if ssl.lower() in ("false", "0") else ssl)


def _one_of(url: EngineUrl, option: str, allowed: tuple[str, ...]) -> str:
    """The first allowed value is the default."""
    value = url.options.get(option, allowed[0])
    if value not in allowed:
        raise InvalidInput(
            "url", f"{option}={value!r} is not a valid value", f"use one of {', '.join(allowed)}"
        )
    return value
