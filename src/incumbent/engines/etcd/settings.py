"""Read the URL of an etcd: endpoints, login, certificates, and the prefix of its keys."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from incumbent.engines.etcd.layout import EtcdLayout
from incumbent.engines.url import EngineUrl
from incumbent.errors import InvalidInput
from incumbent.net.address import Address as Address
from incumbent.net.address import show_address as show_address
from incumbent.text import get_logger

if TYPE_CHECKING:
    from ssl import SSLContext

OPTIONS: Final = ("names", "tls", "tls_ca", "tls_certificate", "tls_key", "timeout")
EXAMPLE: Final = "etcd://host:2379,host:2379/prefix"
PORT_DEFAULT: Final = 2379
ENDPOINTS_MAX: Final = 16
CALL_TIMEOUT_S: Final = 5.0
"""How long one call may take, with all its attempts."""
LOOK_INTERVAL_S: Final = 1.0
"""How often the certificate files are checked for changes."""
logger: Final = get_logger("incumbent")


class EtcdSettings(msgspec.Struct, frozen=True, array_like=True):
    """Part of a session's reference, so it can be serialised. Holds the password: `repr` leaves it out."""

    endpoints: tuple[Address, ...]
    user: str = ""  # empty: no login
    password: str = ""
    tls: tuple[str, str, str] | None = None
    """PEM files: authorities, certificate, key; empty = the system's authorities, no certificate. None: no TLS."""

    def context(self) -> SSLContext | None:
        """Raises InvalidInput when a file cannot be used."""
        if self.tls is None:
            return None
        # Imported here, because ssl is slow to import and many URLs have no TLS.
        from incumbent.engines.tls import checking_context

        authorities, certificate, key = self.tls
        try:
            context = checking_context(authorities or None)
            if certificate:
                context.load_cert_chain(certificate, key)
        except OSError as error:
            raise InvalidInput(
                "tls_ca", f"or the certificate cannot be used: {error}", "name readable PEM files"
            ) from error
        return context

    def __str__(self) -> str:
        return ", ".join(map(show_address, self.endpoints))

    def __repr__(self) -> str:
        return f"Access({self})"


class TlsContext:
    """The TLS context for new connections. The files are read again when they change, so a renewed certificate needs no restart."""

    def __init__(self, settings: EtcdSettings) -> None:
        """Raises InvalidInput when a file cannot be used."""
        self._settings = settings
        self._files = [Path(file) for file in settings.tls or () if file]
        self._stamps = self._look()
        self._looked_s = time.monotonic()
        self._context = settings.context()

    def current(self) -> SSLContext | None:
        """None: no TLS."""
        now_s = time.monotonic()
        if self._files and now_s - self._looked_s >= LOOK_INTERVAL_S:
            self._looked_s = now_s
            stamps = self._look()
            if stamps != self._stamps:
                self._stamps = stamps
                try:
                    self._context = self._settings.context()
                except InvalidInput as error:
                    logger.error(
                        "the former certificate stays in use, because the new one cannot be used: %s", error
                    )
        return self._context

    def _look(self) -> list[tuple[int, int]]:
        """Time and inode of each file: they differ after a replacement. A missing file counts as changed."""
        return [
            (found.st_mtime_ns, found.st_ino)
            for file in self._files
            if file.exists()
            for found in [file.stat()]
        ]


def parse(url: str) -> tuple[EtcdSettings, EtcdLayout, float]:
    """Where the members are and how to speak to them, where the keys lie, seconds per call. Raises InvalidInput."""
    parsed = EngineUrl.parse(url)
    parsed.allow_options(OPTIONS)
    if not parsed.hosts:
        raise InvalidInput("url", "names no host", f"write {EXAMPLE}")
    if len(parsed.hosts) > ENDPOINTS_MAX:
        raise InvalidInput("url", f"names {len(parsed.hosts)} hosts", f"name at most {ENDPOINTS_MAX}")
    if (parsed.user is None) != (parsed.password is None):
        raise InvalidInput(
            "url",
            "gives a user or a password without the other",
            "write etcd://user:password@host, or neither",
        )
    settings = EtcdSettings(
        endpoints=tuple((host.name, host.port or PORT_DEFAULT) for host in parsed.hosts),
        user=parsed.user or "",
        password=parsed.password or "",
        tls=_tls(parsed),
    )
    return (
        settings,
        EtcdLayout(_root(parsed.path), plain=_plain(parsed)),
        parsed.seconds("timeout", CALL_TIMEOUT_S),
    )


def _tls(url: EngineUrl) -> tuple[str, str, str] | None:
    files = tuple(url.options.get(option, "") for option in ("tls_ca", "tls_certificate", "tls_key"))
    authority, certificate, key = files
    if bool(certificate) != bool(key):
        raise InvalidInput(
            "tls_certificate", "comes without its key", "give tls_certificate and tls_key, or neither"
        )
    match url.options.get("tls", "1" if any(files) else "0"):
        case "1":
            return authority, certificate, key
        case "0" if not any(files):
            return None
        case other:
            raise InvalidInput("tls", f"{other[:20]!r} does not fit", "write tls=1, or leave it out")


def _root(path: str) -> str:
    if "\0" in path:
        raise InvalidInput("url", "has a prefix with a NUL", f"write {EXAMPLE}")
    path = path.rstrip("/")
    return path + "/" if path else ""


def _plain(url: EngineUrl) -> bool:
    names = url.options.get("names", "escaped")
    if names not in ("escaped", "plain"):
        raise InvalidInput(
            "names", f"{names[:20]!r} is not a way to write names", "write names=plain, or leave it out"
        )
    return names == "plain"
