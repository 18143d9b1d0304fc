"""Parses redis:// URLs. Imports little, because the guardian imports it."""

from __future__ import annotations

import re
import ssl
from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.tls import TLS_OPTIONS, ClientTls
from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput
from incumbent.text import get_logger

OPTIONS: Final = ("accept", "namespace", "timeout", *TLS_OPTIONS)
ADVISORY: Final = "advisory"
_NAMESPACE: Final = re.compile(r"[A-Za-z0-9_.-]{1,64}")


@dataclass(frozen=True, slots=True)
class RedisSettings:
    """Times are seconds. `url` and `password` are secret."""

    url: str = field(repr=False)
    shown: str  # the URL without its secrets
    host: str
    port: int
    database: int
    user: str | None
    password: str | None = field(repr=False)
    namespace: str
    timeout_s: float
    advisory: bool  # the caller accepts weak promises, and checks tokens
    tls: ClientTls | None

    @classmethod
    def parse(cls, url: str | EngineUrl) -> RedisSettings:
        """Raises InvalidInput(field="url")."""
        parsed = read_url(url)
        parsed.allow_options(OPTIONS)
        if len(parsed.hosts) != 1:
            raise InvalidInput("url", f"names {len(parsed.hosts)} hosts", "write redis://host:6379/0")
        database = parsed.path.strip("/") or "0"
        if not (database.isascii() and database.isdigit() and len(database) < 6):
            raise InvalidInput("url", "the path is not the number of a database", "write redis://host:6379/0")
        namespace = parsed.options.get("namespace", "incumbent")
        if not _NAMESPACE.fullmatch(namespace):
            raise InvalidInput(
                "url", f"namespace={namespace!r} is not a valid name", "use letters, digits, '.', '_', '-'"
            )
        accept = parsed.options.get("accept", "")
        if accept not in ("", ADVISORY):
            raise InvalidInput("url", f"accept={accept!r} is not known", f"use accept={ADVISORY}")
        host = parsed.hosts[0]
        return cls(
            parsed.text, str(parsed), host.name, host.port or 6379, int(database), parsed.user, parsed.password, namespace,
            parsed.seconds("timeout", 5.0), accept == ADVISORY, _tls(parsed),
        )  # fmt: skip

    def context(self) -> ssl.SSLContext | None:
        """None: no TLS. Raises InvalidInput for files that cannot be read."""
        return None if self.tls is None else self.tls.context()


def _tls(url: EngineUrl) -> ClientTls | None:
    options = dict(url.options)
    if options.get("tls_key") and not options.get("tls_certificate"):
        # Up to 0.2.0 such a key only turned TLS on.
        get_logger("incumbent").warning(
            "tls_key is ignored without tls_certificate: add one, or remove the key"
        )
        del options["tls_key"]
        options.setdefault("tls", "1")
    return ClientTls.from_options(options)
