"""Mutual TLS: both sides of every connection show a certificate of the same authority. Certificates are reloaded when their files
change. Open connections keep the old ones. The clients of other servers (`engines/tls.py`) use the same `Reloader`.

The certificate of a voter has the DNS name ``NODE.CLUSTER.incumbent`` among its subject alternative names. Wildcards and the common name do
not count. So a client cannot pose as a voter, a voter cannot pose as another one, and a voter of another cluster is refused. Rules of
access use the names in a client's certificate.
"""

import asyncio
import socket
import ssl
import time
import weakref
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Final

from incumbent._public import public
from incumbent.errors import InvalidInput
from incumbent.net.address import Address
from incumbent.net.dialing import connect_protocol
from incumbent.text import get_logger

LOOK_INTERVAL_S: Final = 1.0
"""The shortest time between two checks of the files."""
DAY_S: Final = 86_400.0
WARN_BEFORE_S: Final = 30 * DAY_S
EXPIRY_CHECK_S: Final = 60.0
"""The interval at which a process that opens no connection checks its certificate."""
CERTIFICATE_HAS_EXPIRED: Final = 10
"""X509_V_ERR_CERT_HAS_EXPIRED of OpenSSL."""
DOMAIN: Final = "incumbent"
_NOT_TLS: Final = (
    "WRONG_VERSION_NUMBER",
    "HTTP_REQUEST",
    "UNEXPECTED_EOF_WHILE_READING",
    "RECORD_LAYER_FAILURE",
)
logger: Final = get_logger("incumbent")
_in_use: Final[set[weakref.ref[Tls]]] = set()  # unlike a WeakSet, any thread can copy it


@public("incumbent")
@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths of the PEM files for mutual TLS."""

    certificate: Path
    """This side's certificate, or a certificate chain."""
    key: Path
    """The certificate's private key."""
    ca: Path
    """The CA certificates that this side trusts."""

    def __post_init__(self) -> None:
        for field in fields(self):  # accept strings too
            object.__setattr__(self, field.name, Path(getattr(self, field.name)))

    @classmethod
    def of(cls, certificate: str | None, key: str | None, ca: str | None) -> TlsFiles | None:
        """Build the object from three optional settings, or return None if none is set.

        Raises:
            InvalidInput: Only some of them are set, or one is empty. The error names it.
        """
        said = {"tls_certificate": certificate, "tls_key": key, "tls_ca": ca}
        if all(value is None for value in said.values()):
            return None
        for field, value in said.items():
            if value == "":  # often an unset variable, which must not turn TLS off
                raise InvalidInput(field, "is empty", "specify a PEM file, or remove the setting")
            if value is None:
                raise InvalidInput(field, "is missing", f"set all of {', '.join(said)}, or none of them")
        return cls(Path(certificate or ""), Path(key or ""), Path(ca or ""))


class Reloader[T]:
    """Holds what `load` makes of `files`, and loads it again when they change, so that a renewal needs no restart.

    `load` raises InvalidInput if the files cannot be used. The first time, the caller gets that error.
    """

    def __init__(self, files: Iterable[Path], load: Callable[[], T]) -> None:
        self.files = tuple(files)
        self._load = load
        self._stamps = _stamps(self.files)  # before loading, so that a change in between is noticed
        self._looked_s = 0.0
        self._loaded = load()

    def current(self) -> T:
        now_s = time.monotonic()
        if now_s - self._looked_s >= LOOK_INTERVAL_S:
            self._looked_s = now_s
            if _stamps(self.files) != self._stamps:
                self.reload()
        return self._loaded

    def reload(self) -> bool:
        """Read the files again. Returns False if they cannot be used: the log says why, and the old certificates stay."""
        self._stamps = _stamps(self.files)
        try:
            self._loaded = self._load()
        except InvalidInput as error:
            logger.error("the old certificate stays in use, because the new one cannot be used: %s", error)
            return False
        logger.info("reloaded the certificates: %s", self.files[0])
        return True


class Tls:
    """The TLS contexts of one process, as a server and as a client. Raises InvalidInput if the files cannot be used."""

    def __init__(self, files: TlsFiles) -> None:
        self.files = files
        self._contexts = Reloader((files.certificate, files.key, files.ca), self._load_contexts)
        self._checked_on: asyncio.AbstractEventLoop | None = None
        _in_use.add(weakref.ref(self, _in_use.discard))
        self._check_later()

    def expires_s(self) -> float | None:
        """See `expiry_of`. Thread-safe."""
        return self._expiry._expires_s  # noqa: SLF001

    def server(self) -> ssl.SSLContext:
        return self._current()[0]

    def client(self) -> ssl.SSLContext:
        return self._current()[1]

    def own_names(self) -> frozenset[str] | None:
        """The DNS names in this process's certificate; None if its own CA file does not verify it."""
        try:
            return _dns_names(own_certificate(*self._contexts.current()))
        except ssl.SSLCertVerificationError:
            return None

    def reload(self) -> bool:
        """See `Reloader.reload`."""
        return self._contexts.reload()

    def _load_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        server, client = _load(self.files)
        self._expiry = ExpiryWarning(self.files)
        return server, client

    def _current(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        contexts = self._contexts.current()
        self._expiry.check()
        self._check_later()
        return contexts

    def _check_later(self) -> None:
        with suppress(RuntimeError):  # no event loop runs yet: the first connection starts the timer
            if (loop := asyncio.get_running_loop()) is not self._checked_on:
                self._checked_on = loop
                check = weakref.WeakMethod(self._check)  # the timer ends when this object is dropped
                loop.call_later(EXPIRY_CHECK_S, lambda: (alive := check()) and alive(), context=Context())

    def _check(self) -> None:
        self._checked_on = None
        self._current()


def first_expiry_s() -> float | None:
    """When the first certificate that this process uses expires. Thread-safe."""
    times = [tls.expires_s() for reference in _in_use.copy() if (tls := reference())]
    return min((each for each in times if each is not None), default=None)


def expiry_warning(expires_s: float | None) -> str:
    """What to report about a certificate; empty until WARN_BEFORE_S before it expires."""
    if expires_s is None or (left_s := expires_s - time.time()) > WARN_BEFORE_S:
        return ""
    when = f"expires in {int(left_s / DAY_S)} days" if left_s > 0 else "has expired"
    return f"(or its CA) {when}: renew it, or new connections will fail"


class ExpiryWarning:
    """Logs one warning a day, from WARN_BEFORE_S before the certificate expires: no new connection is possible after that."""

    def __init__(self, files: TlsFiles) -> None:
        self._certificate = files.certificate
        self._expires_s = expiry_of(files)
        self._warned_s = 0.0

    def check(self) -> None:
        """Warn if it is time to."""
        if time.time() >= self._warned_s + DAY_S and (warning := expiry_warning(self._expires_s)):
            self._warned_s = time.time()
            logger.warning("the certificate %s %s", self._certificate, warning)


def expiry_of(files: TlsFiles) -> float | None:
    """When the certificate or a CA in its chain expires, in seconds since 1970; 0 if it has. None if the CA file rejects it."""
    server, client = _load(files)  # these are changed below, so no connection may use them
    certificate: dict[str, Any] = {}
    for mode in (ssl.CERT_REQUIRED, ssl.CERT_NONE):  # a certificate may be valid only for clients
        client.verify_mode = mode
        try:
            certificate = certificate or own_certificate(server, client)
        except ssl.SSLCertVerificationError as error:
            if error.verify_code == CERTIFICATE_HAS_EXPIRED:
                return 0.0
    with suppress(OSError):
        client.load_verify_locations(files.certificate)  # it can contain intermediate CAs
    latest, chain = {ca["subject"]: ca for ca in sorted(client.get_ca_certs(), key=_not_after_s)}, []
    while certificate:
        chain.append(certificate)
        certificate = latest.pop(certificate["issuer"], {})
    return min(map(_not_after_s, chain), default=None)


def _not_after_s(certificate: dict[str, Any]) -> float:
    return float(ssl.cert_time_to_seconds(certificate["notAfter"]))


def own_certificate(server: ssl.SSLContext, client: ssl.SSLContext) -> dict[str, Any]:
    """The certificate of `server`, or of a `client` that verifies nothing. Raises SSLCertVerificationError if it is rejected.

    Python reads only the certificates of other sides, so the two contexts shake hands in memory.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialling = client.wrap_bio(to_client, to_server)
    accepting = server.wrap_bio(to_server, to_client, server_side=True)
    reader = accepting if client.verify_mode == ssl.CERT_NONE else dialling
    for side in (dialling, accepting, dialling, reader):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue  # the other side's turn
    return reader.getpeercert() or {}


def voter_name(node: str, cluster: str) -> str:
    """The DNS name that this voter's certificate needs."""
    return f"{node}.{cluster}.{DOMAIN}"


def names_of(transport: asyncio.BaseTransport) -> frozenset[str] | None:
    """The DNS names in the other side's certificate, in lower case; None without TLS."""
    if transport.get_extra_info("ssl_object") is None:
        return None
    return _dns_names(transport.get_extra_info("peercert") or {})


def _dns_names(certificate: dict[str, Any]) -> frozenset[str]:
    return frozenset(value.lower() for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS")


async def dial[P: asyncio.Protocol](
    make: Callable[[], P], address: Address, tls: Tls | None
) -> asyncio.Transport:
    """Connect, with a TLS handshake if `tls` is given. Raises OSError with a readable reason. The caller must check the certificate with
    `examine_certificate` or `examine_voter` once the hello has arrived."""
    secured: dict[str, Any] = {} if tls is None else {"ssl": tls.client(), "server_hostname": ""}
    try:
        return await connect_protocol(make(), *address, **secured)
    except ssl.SSLError as error:
        raise ConnectionError(explain(error)) from error


async def accept[P: asyncio.Protocol](
    make: Callable[[], P], sock: socket.socket, tls: Tls | None, seconds: float
) -> asyncio.Transport:
    """Take over an accepted connection, with a TLS handshake if `tls` is given. Raises OSError as `dial` does."""
    loop = asyncio.get_running_loop()
    if tls is None:
        transport, _ = await loop.connect_accepted_socket(make, sock)
        return transport
    try:
        transport, _ = await loop.connect_accepted_socket(
            make, sock, ssl=tls.server(), ssl_handshake_timeout=seconds, ssl_shutdown_timeout=seconds
        )
    except ssl.SSLError as error:
        raise ConnectionError(explain(error)) from error
    return transport


def explain(error: BaseException) -> str:
    """A readable reason for a failed handshake, which names the side with the wrong certificate."""
    if not isinstance(error, ssl.SSLError):
        return str(error) or type(error).__name__
    reason = (error.reason or "").upper()
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the peer's certificate was rejected: {error.verify_message} (check that tls_ca contains its CA)"
        )
    if reason in _NOT_TLS:
        return "the peer does not speak TLS (set tls_certificate, tls_key and tls_ca on both sides, or on neither)"
    if "PEER_DID_NOT_RETURN" in reason or "CERTIFICATE_REQUIRED" in reason:
        return "the connecting side must present a certificate (tls_certificate)"
    if "ALERT" in reason:
        return (
            f"the peer rejected this side's certificate (tls_certificate): {reason.lower().replace('_', ' ')}"
        )
    return f"TLS failed: {error}"


def _load(files: TlsFiles) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = (
        False  # the certificate names the voter and not its host, and `examine_certificate` checks it
    )
    for context in (server, client):
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_cert_chain(files.certificate, files.key, password=_no_password)
        except (OSError, ssl.SSLError) as error:
            raise InvalidInput(
                "tls_certificate",
                f"{files.certificate} with {files.key} cannot be used: {error}",
                "specify a PEM certificate and its unencrypted PEM key (tls_key), saved as UTF-8",
            ) from error
        try:
            context.load_verify_locations(files.ca)
        except (OSError, ssl.SSLError) as error:
            raise InvalidInput(
                "tls_ca",
                f"{files.ca} cannot be used: {error}",
                "specify a file of PEM certificates, saved as UTF-8",
            ) from error
    server.num_tickets = 0  # a resumed session could outlast a replaced certificate
    return server, client


def _no_password() -> str:
    """Without this, OpenSSL asks for the key's password at the terminal."""
    return ""


def _stamps(files: Iterable[Path]) -> tuple[tuple[int, int, int] | None, ...]:
    return tuple(map(_stamp, files))


def _stamp(path: Path) -> tuple[int, int, int] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino
