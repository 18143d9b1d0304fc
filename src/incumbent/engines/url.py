"""Parses engine URLs, ``scheme://host:port,host:port/path?option=value``, and shows them without their secrets."""

import os
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, quote, unquote

from incumbent import durations
from incumbent.engines.sentinel_url import SENTINEL_SCHEME, rewrite_sentinel_url
from incumbent.engines.socket_url import SOCKET_FORM, SOCKET_SCHEME, rewrite_socket_url
from incumbent.errors import InvalidInput
from incumbent.net.address import split_address
from incumbent.text import get_logger

logger: Final = get_logger(__name__)
SECRET_OPTIONS: Final = frozenset({"password", "secret", "token", "key_password", "sslpassword"})
REDACTED: Final = "***"
ALIASES: Final[Mapping[str, tuple[str, Mapping[str, str]]]] = {
    "postgres": ("postgresql", {}),
    "rediss": ("redis", {"tls": "1"}),
}
"""Other schemes that hosting services use: the engine's scheme, and the options that they imply."""
_DIALECTS: Final = (
    (r"((db|sqla)\+)?postgres(ql)?(\+[a-z0-9]+)?|postgis|pgsql|psql", "postgresql"),
    (r"((db|sqla)\+)?(mysql|mariadb)(\+[a-z0-9]+)?|mysql2|mysqlgis|mysql-connector", "mysql"),
    (r"valkey|rediscache", "redis"),
    (r"valkeys", "rediss"),
    (SENTINEL_SCHEME, "redis"),
    (SOCKET_SCHEME, "redis"),
)
"""Schemes of SQLAlchemy, Celery, Django's URL packages and Valkey. Unlike ALIASES, a third-party engine can claim them."""
FILE_OPTIONS: Final = frozenset({
    "password_file", "sentinel_password_file", "secret_file", "passfile", "read_default_file", "kubeconfig",
    "unix_socket", "socket", "tls_ca", "tls_certificate", "tls_key", "ssl_ca", "ssl_cert", "ssl_key", "ssl-ca",
    "ssl-cert", "ssl-key", "ssl_ca_certs", "ssl_certfile", "ssl_keyfile", "sslrootcert", "sslcert", "sslkey",
    "sslcrl", "sslcrldir",
})  # fmt: skip
_LIBPQ_KEYWORDS: Final = re.compile(r"(host|hostaddr|port|dbname|user|password|service|sslmode)\s*=")
_ESCAPE_PASSWORD: Final = "in a password, write / as %2F, ? as %3F and # as %23"  # noqa: S105


@dataclass(frozen=True, slots=True)
class Host:
    name: str
    port: int | None

    def __str__(self) -> str:
        name = f"[{self.name}]" if ":" in self.name else self.name
        return name if self.port is None else f"{name}:{self.port}"


@dataclass(frozen=True, slots=True)
class EngineUrl:
    """``str`` and ``repr`` show passwords and secret options as ``***``; the fields hold them as given."""

    scheme: str
    hosts: tuple[Host, ...]
    path: str  # percent-decoded; begins with "/" or is empty
    options: Mapping[str, str]
    user: str | None = None
    password: str | None = None
    text: str = field(default="", compare=False)  # what was parsed, with its secrets

    @classmethod
    def parse(cls, url: str) -> EngineUrl:
        """Raises InvalidInput(field="url")."""
        scheme = scheme_of(url)
        if not url.isprintable():
            raise _bad_url("contains a line break or another character that cannot be printed", "remove it")
        if "#" in url:
            raise _bad_url("has a fragment (#…)", _ESCAPE_PASSWORD)
        # urlsplit() allows one host only, and refuses the brackets of an IPv6 address among several hosts.
        address, _, query = url.partition("://")[2].partition("?")
        netloc, slash, path = address.partition("/")
        try:
            pairs = parse_qsl(query, keep_blank_values=True, strict_parsing=bool(query))
        except ValueError:  # not chained, because it quotes the text
            raise _bad_url(
                "has an option that is not name=value", f"correct it; {_ESCAPE_PASSWORD}"
            ) from None
        if len(dict(pairs)) != len(pairs):
            raise _bad_url(
                "contains the same option twice",
                "specify each option once, and list several hosts as host:port,host:port",
            )
        _, implied = ALIASES.get(_written_scheme(url), (scheme, {}))
        options = {**implied, **dict(pairs)}
        login, _, hosts = netloc.rpartition("@")
        user, _, password = login.partition(":")
        return cls(
            scheme,
            tuple(_host(text) for text in hosts.split(",")) if hosts else (),
            unquote(slash + path),
            options,
            unquote(user) or None,
            unquote(password) or None,
            url,
        )

    @property
    def file_path(self) -> str:
        """The path as this platform's file system writes it: on Windows, ``/C:/app`` is ``C:/app``."""
        return self.path[1:] if os.name == "nt" and re.match(r"/[A-Za-z]:", self.path) else self.path

    def allow_options(self, known: Collection[str]) -> None:
        """Raises InvalidInput for any other option, so that a misspelt one is not ignored."""
        unknown = sorted(set(self.options) - set(known))
        if unknown:
            allowed = ", ".join(sorted(known)) or "no options"
            address, _, query = self.text.partition("?")
            if "@" in query and ":///" not in address:  # the "option" may be the end of a password
                raise _bad_url("has an unknown option", f"use only {allowed}; {_ESCAPE_PASSWORD}")
            raise InvalidInput(
                "url",
                f"{self.scheme}:// does not support the option {unknown[0]!r}",
                f"it supports {allowed}",
            )

    def seconds(self, option: str, default: float) -> float:
        """The option as seconds, above 0."""
        text = self.options.get(option)
        if text is None:
            return default
        try:
            return durations.seconds(option, float(text))
        except (ValueError, InvalidInput) as error:
            raise InvalidInput(
                "url", f"{option}={text!r} is not a duration", "use a number of seconds greater than 0"
            ) from error

    def either(self, option: str, elsewhere: str | None) -> str | None:
        """A value that can be given as this option or elsewhere in the URL.

        Raises InvalidInput if the two differ, because libraries disagree about which one counts.
        """
        given = self.options.get(option)
        if given and elsewhere and given != elsewhere:
            raise _bad_url(f"has an option {option} that contradicts another part", "remove one of them")
        return given or elsewhere or None

    def __str__(self) -> str:
        login = "" if self.user is None else self.user
        if self.password is not None:
            login += f":{REDACTED}"
        elif login and self.scheme == "redis":  # redis-cli reads redis://WORD@host as a password
            login = REDACTED
        if login:
            login += "@"
        query = "&".join(
            f"{name}={REDACTED if _is_secret(name) else value}" for name, value in self.options.items()
        )
        hosts = ",".join(map(str, self.hosts))
        return f"{self.scheme}://{login}{hosts}{self.path}" + (f"?{query}" if query else "")

    def __repr__(self) -> str:
        return f"EngineUrl({str(self)!r})"


def read_url(url: str | EngineUrl) -> EngineUrl:
    """Parse the URL of a built-in engine, unless this function has already done so. Raises InvalidInput."""
    if isinstance(url, EngineUrl):
        return url
    url = _with_drive_in_path(without_line_ending(url))
    url = in_own_scheme(rewrite_socket_url(rewrite_sentinel_url(url)))
    parsed = EngineUrl.parse(url)
    _reject_ambiguous(url)
    _reject_stray_password(parsed)
    for name, value in parsed.options.items():
        if not value and (name in FILE_OPTIONS or name.startswith(("tls", "ssl"))):
            # It is often an unset variable, which must not turn TLS off or select other credentials.
            raise InvalidInput(name, "is empty", "specify a value in the URL, or remove the option")
        if name in FILE_OPTIONS:
            parsed = _with_absolute_file(parsed, name, value)
    return parsed


def _with_absolute_file(url: EngineUrl, option: str, file: str) -> EngineUrl:
    """The guardian runs in another directory, and the program may change its own."""
    path = str(Path(os.path.expanduser(file)).absolute())  # noqa: PTH111  - Path's raises for an unknown user
    if (option, file) == ("sslrootcert", "system") or (option == "sslkey" and ":" in path[2:]):
        return url  # for libpq, these are the system's CAs and a key in an OpenSSL engine
    if option in ("sslrootcert", "sslcrl", "sslcrldir") and file[0] != "~" and not os.path.exists(path):  # noqa: PTH110
        return url  # it may be in the program's next directory, and libpq skips the check if it finds no file
    text = re.sub(rf"(?<=[?&]{option}=)[^&]*", quote(os.fsencode(path)), url.text)
    return url if path == file else replace(url, options={**url.options, option: path}, text=text)


def without_line_ending(url: str) -> str:
    """A URL from a file or a secret often ends with one."""
    return url.rstrip("\r\n")


def _with_drive_in_path(url: str) -> str:
    r"""Read ``local://C:\app`` as ``local:///C:/app``, so that a Windows path can follow the scheme like any other."""
    found = re.match(r"(local|cluster)://([A-Za-z](?::[\\/]|%3A%5C|%3A/).*)", url)
    return url if found is None or os.name != "nt" else f"{found[1]}:///{found[2]}"


def in_own_scheme(url: str) -> str:
    """`url` with another library's scheme, such as ``postgresql+psycopg2``, replaced by ours."""
    written = _written_scheme(url)
    own = next((own for pattern, own in _DIALECTS if re.fullmatch(pattern, written)), None)
    return url if own is None else own + url[len(written) :]


def _reject_ambiguous(url: str) -> None:
    """The path says where the elections are. If something else ends up in it, this process leads beside all others.

    Earlier releases accepted any path, so one that may well be intended only causes a warning.
    """
    netloc, _, path = url.partition("://")[2].partition("?")[0].partition("/")
    if ":" in netloc and re.search("@" if netloc.endswith(":") else r"@[^@]*[:/.]", path):
        raise _bad_url("has an @ after the first /", f"{_ESCAPE_PASSWORD}; in a path, write @ as %40")
    if netloc and "://" in f"{netloc}/{path}":
        raise _bad_url(
            "has a second scheme", "use one scheme, followed by all hosts: scheme://host:port,host:port/path"
        )
    if netloc and "," in path:
        root, _, rest = path.partition(",")
        _doubt(
            "has a comma in its path",
            "write the path once, after all hosts: host,host/path; if the comma belongs to the path, write %2C",
            reject=bool(re.match(rf"[^/]+(:\d+|/{re.escape(root)}/?(,|$))", rest)),
        )
    if re.search(r"&\w+=", path):
        fix = "begin the options with ?; in a path, write & as %26"
        _doubt("has an option in its path", fix, reject=bool(netloc))
    if path.endswith(" "):
        _doubt("has a space at the end of its path", "remove it, or write %20", reject=bool(netloc))


def _doubt(problem: str, fix: str, *, reject: bool) -> None:
    if reject:
        raise _bad_url(problem, fix)
    logger.warning("the URL %s, so it may refer to different elections than you intended: %s", problem, fix)


def _reject_stray_password(url: EngineUrl) -> None:
    """Messages quote hosts, paths and values, so a password that slipped into one of them must not get that far."""
    values = (value for name, value in url.options.items() if not _is_secret(name))
    if any("password=" in part.lower() for part in (*map(str, url.hosts), url.path, *values)):
        raise _bad_url("has password= inside a host, the path or another option", "use user:password@host")


def _is_secret(option: str) -> bool:
    return option.lower() in SECRET_OPTIONS or option.lower().endswith("password")


def scheme_of(url: str) -> str:
    """The engine's scheme: the part before ``://`` in lower case, with aliases resolved. Raises InvalidInput(field="url")."""
    written = _written_scheme(url)
    return ALIASES[written][0] if written in ALIASES else written


def _written_scheme(url: str) -> str:
    scheme, separator, _ = url.partition("://")
    if url[:1].isspace() or url.startswith(("\ufeff", "'", '"')):
        raise _bad_url("begins with a space, a quote or a byte order mark", "remove it")
    if _LIBPQ_KEYWORDS.match(url):
        raise _bad_url("is in libpq's keyword form", "use postgresql://user:password@host:port/dbname")
    if re.match(rf"(?i:{SOCKET_SCHEME}):/(?!/)", url):
        raise _bad_url("has one slash after its scheme", f"use {SOCKET_FORM}")
    if not separator or not scheme or not all(c.isascii() and (c.isalnum() or c in "+-.") for c in scheme):
        raise _bad_url(
            "has no scheme", "begin with one such as postgresql://, without a prefix such as jdbc:"
        )
    return scheme.lower()


def _host(text: str) -> Host:
    found = split_address(text)
    if found is None or found[1] == 0:
        raise _bad_url(
            "has an invalid host", f"use host:port, with a port from 1 to 65535; {_ESCAPE_PASSWORD}"
        )
    return Host(*found)


def _bad_url(problem: str, fix: str = "use scheme://hosts/path?option=value") -> InvalidInput:
    # The URL itself is not shown: it may hold a password, and it could not be parsed to hide it.
    return InvalidInput("url", f"the URL {problem}", fix)
