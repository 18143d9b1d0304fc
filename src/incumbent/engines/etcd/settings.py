"""Read the URL of an etcd: endpoints, login, certificates, and the prefix of its keys."""

from typing import Final

import msgspec

from incumbent.engines.etcd.layout import EtcdLayout
from incumbent.engines.password import Password, PasswordFunction
from incumbent.engines.tls import TLS_OPTIONS, ClientTls
from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput
from incumbent.net.address import Address, show_address

__all__ = ["ENDPOINTS_MAX", "OPTIONS", "Address", "EtcdSettings", "parse", "show_address"]

OPTIONS: Final = ("names", "password_file", *TLS_OPTIONS, "timeout")
EXAMPLE: Final = "etcd://host:2379,host:2379/prefix"
PORT_DEFAULT: Final = 2379
ENDPOINTS_MAX: Final = 16
CALL_TIMEOUT_S: Final = 5.0
"""How long one call may take, with all its attempts."""


class PasswordFile(msgspec.Struct, frozen=True, array_like=True):
    """Read for every login, also by the guardian."""

    path: str


class EtcdSettings(msgspec.Struct, frozen=True, array_like=True):
    """Part of a session's reference, so it can be serialised. Holds the password: `repr` leaves it out."""

    endpoints: tuple[Address, ...]
    user: str = ""  # empty: no login
    password: str | PasswordFile = ""
    tls: tuple[str, str, str] | None = None
    """PEM files: authorities, certificate, key; empty = the system's authorities, no certificate. None: no TLS."""

    def __str__(self) -> str:
        return ", ".join(map(show_address, self.endpoints))

    def __repr__(self) -> str:
        return f"Access({self})"


def parse(
    url: str | EngineUrl, password_function: PasswordFunction | None = None
) -> tuple[EtcdSettings, EtcdLayout, float]:
    """Where the members are and how to speak to them, where the keys lie, seconds per call. Raises InvalidInput."""
    parsed = read_url(url)
    parsed.allow_options(OPTIONS)
    if not parsed.hosts:
        raise InvalidInput("url", "has no host", f"use {EXAMPLE}")
    if len(parsed.hosts) > ENDPOINTS_MAX:
        raise InvalidInput("url", f"contains {len(parsed.hosts)} hosts", f"list at most {ENDPOINTS_MAX}")
    password = Password.with_user(parsed, password_function)
    settings = EtcdSettings(
        endpoints=tuple((host.name, host.port or PORT_DEFAULT) for host in parsed.hosts),
        user=parsed.user or "",
        password=PasswordFile(password.file) if password.file else password.text or "",
        tls=_tls(parsed),
    )
    return (
        settings,
        EtcdLayout(_root(parsed.path), plain=_plain(parsed)),
        parsed.seconds("timeout", CALL_TIMEOUT_S),
    )


def _tls(url: EngineUrl) -> tuple[str, str, str] | None:
    tls = ClientTls.from_options(url.options)
    return None if tls is None else (tls.ca, tls.certificate or "", tls.key or "")


def _root(path: str) -> str:
    if "\0" in path:
        raise InvalidInput("url", "has a NUL character in its prefix", f"use {EXAMPLE}")
    path = path.rstrip("/")
    return path + "/" if path else ""


def _plain(url: EngineUrl) -> bool:
    names = url.options.get("names", "escaped")
    if names not in ("escaped", "plain"):
        raise InvalidInput(
            "names", f"{names[:20]!r} is not a valid value", "use names=plain, or omit the option"
        )
    return names == "plain"
