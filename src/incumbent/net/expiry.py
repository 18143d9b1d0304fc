"""Warns before this process's certificate expires: afterwards no new connection is possible, and a restarted node stays out."""

from __future__ import annotations

import logging
import ssl
import time
from pathlib import Path
from typing import Any, Final

from incumbent.text import get_logger

logger: Final[logging.Logger] = get_logger("incumbent")
DAY_S: Final = 86_400.0
WARN_BEFORE_S: Final = 30 * DAY_S
CERTIFICATE_HAS_EXPIRED: Final = 10
"""X509_V_ERR_CERT_HAS_EXPIRED of OpenSSL."""


class ExpiryWarning:
    """Logs one warning a day, from WARN_BEFORE_S before the end."""

    def __init__(self, certificate: Path, server: ssl.SSLContext, client: ssl.SSLContext) -> None:
        self._certificate = certificate
        self._expires_s = expiry_of(server, client)
        self._warned_s = 0.0

    def check(self) -> None:
        """Warn if it is time to."""
        now_s = time.time()
        if self._expires_s is None or now_s < max(self._expires_s - WARN_BEFORE_S, self._warned_s + DAY_S):
            return
        self._warned_s = now_s
        days = int((self._expires_s - now_s) / DAY_S)
        when = f"expires in {days} days" if now_s < self._expires_s else "has expired"
        logger.warning(
            "the certificate %s %s: renew it, or new connections will fail", self._certificate, when
        )


def expiry_of(server: ssl.SSLContext, client: ssl.SSLContext) -> float | None:
    """When the certificate of `server` expires, in seconds since 1970; 0 if it has. None if `client` does not trust its authority."""
    try:
        certificate = own_certificate(server, client)
    except ssl.SSLCertVerificationError as error:
        return 0.0 if error.verify_code == CERTIFICATE_HAS_EXPIRED else None
    return float(ssl.cert_time_to_seconds(certificate["notAfter"])) if certificate else None


def own_certificate(server: ssl.SSLContext, client: ssl.SSLContext) -> dict[str, Any]:
    """The certificate of `server`. Raises SSLCertVerificationError if `client` rejects it.

    Python reads only the certificates of other sides, so the two contexts shake hands in memory.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialling = client.wrap_bio(to_client, to_server)
    accepting = server.wrap_bio(to_server, to_client, server_side=True)
    for side in (dialling, accepting, dialling):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue  # the other side's turn
    return dialling.getpeercert() or {}
