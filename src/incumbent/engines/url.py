"""Parses engine URLs, ``scheme://host:port,host:port/path?option=value``, and shows them without their secrets."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import parse_qsl, unquote

from incumbent.errors import InvalidInput
from incumbent.net.address import split_address

SECRET_OPTIONS: Final = frozenset({"password", "secret", "token", "key_password", "sslpassword"})
REDACTED: Final = "***"
ALIASES: Final[Mapping[str, tuple[str, Mapping[str, str]]]] = {
    "postgres": ("postgresql", {}),
    "rediss": ("redis", {"tls": "1"}),
}
"""Other schemes that hosting services use: the engine's scheme, and the options that they imply."""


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
            raise _bad_url("holds characters that cannot be printed")
        if "#" in url:
            raise _bad_url("has a fragment (#…)")
        # urlsplit() allows one host only, and refuses the brackets of an IPv6 address among several hosts.
        address, _, query = url.partition("://")[2].partition("?")
        netloc, slash, path = address.partition("/")
        try:
            pairs = parse_qsl(query, keep_blank_values=True, strict_parsing=bool(query))
        except ValueError as error:
            raise _bad_url("cannot be read") from error  # `error` may quote a secret
        if len(dict(pairs)) != len(pairs):
            raise _bad_url("gives an option twice")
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

    def allow_options(self, known: Collection[str]) -> None:
        """Raises InvalidInput for any other option, so that a misspelt one is not ignored."""
        unknown = sorted(set(self.options) - set(known))
        if unknown:
            allowed = ", ".join(sorted(known)) or "no options"
            raise InvalidInput(
                "url", f"{self.scheme}:// does not know the option {unknown[0]!r}", f"it knows {allowed}"
            )

    def seconds(self, option: str, default: float) -> float:
        """The option as seconds, above 0."""
        text = self.options.get(option)
        if text is None:
            return default
        try:
            value = float(text)
        except ValueError:
            value = -1.0
        if not 0.0 < value < float("inf"):
            raise InvalidInput("url", f"{option}={text!r} is not a duration", "give seconds, above 0")
        return value

    def __str__(self) -> str:
        login = "" if self.user is None else self.user
        if self.password is not None:
            login += f":{REDACTED}"
        if login:
            login += "@"
        query = "&".join(
            f"{name}={REDACTED if name in SECRET_OPTIONS else value}" for name, value in self.options.items()
        )
        hosts = ",".join(map(str, self.hosts))
        return f"{self.scheme}://{login}{hosts}{self.path}" + (f"?{query}" if query else "")

    def __repr__(self) -> str:
        return f"EngineUrl({str(self)!r})"


def read_url(url: str | EngineUrl) -> EngineUrl:
    """Parse the URL of a built-in engine, unless this function has already done so. Raises InvalidInput(field="url")."""
    return url if isinstance(url, EngineUrl) else EngineUrl.parse(url)


def scheme_of(url: str) -> str:
    """The engine's scheme: the part before ``://`` in lower case, with aliases resolved. Raises InvalidInput(field="url")."""
    written = _written_scheme(url)
    return ALIASES[written][0] if written in ALIASES else written


def _written_scheme(url: str) -> str:
    scheme, separator, _ = url.partition("://")
    if not separator or not scheme or not all(c.isascii() and (c.isalnum() or c in "+-.") for c in scheme):
        raise _bad_url("has no scheme")
    return scheme.lower()


def _host(text: str) -> Host:
    found = split_address(text)
    if found is None or found[1] == 0:
        raise _bad_url("has an unreadable host, or a port outside 1 to 65535")
    return Host(*found)


def _bad_url(problem: str) -> InvalidInput:
    # The URL itself is not shown: it may hold a password, and it could not be parsed to hide it.
    return InvalidInput("url", f"the URL {problem}", "write scheme://hosts/path?option=value")
