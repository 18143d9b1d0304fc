"""Distinguishes nodes from clients by their certificates, and recognises TLS settings that cannot work."""

import asyncio
import ssl
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Any, Final

from incumbent.errors import InvalidInput
from incumbent.net.address import Address
from incumbent.net.dialing import connect_protocol
from incumbent.net.streams import MessageStream
from incumbent.net.tls import DOMAIN, Tls, TlsFiles, dial

DIAL_S_MAX: Final = 5.0
SILENT_CLOSES_MAX: Final = 4
"""Consecutive connections that a node closes without a response before the TLS settings are suspected."""


class TlsMismatch(ConnectionError):
    """No connection to this address can succeed until one side's TLS settings change."""


class ConnectionSecurity:
    """The TLS settings of one node or client.

    `node_names` are patterns for the DNS names in the certificates of nodes. By default, a node whose own
    certificate is for ``NODE.CLUSTER.incumbent`` requires ``*.CLUSTER.incumbent``. Other nodes must pass
    `node_names`. A client cannot tell what a node's certificate looks like, and accepts any that the CA signed.

    Raises InvalidInput.
    """

    def __init__(
        self, tls: TlsFiles | None, node_names: Iterable[str] = (), *, is_node: bool = False
    ) -> None:
        if isinstance(node_names, str):
            raise InvalidInput("node_names", "is a string", "pass a list of names")
        self.tls = None if tls is None else Tls(tls)
        self._patterns = sorted(name.lower() for name in node_names)
        self._silent_closes: dict[Address, int] = {}
        if self.tls is None and self._patterns:
            raise InvalidInput("node_names", "cannot be checked without TLS", "pass `tls` too")
        if self.tls is not None and is_node and not self._patterns:
            self._patterns = _patterns_like(self.tls.own_names())
            if not self._patterns:
                raise InvalidInput(
                    "tls",
                    f"{self.tls.files.certificate} is not a node certificate, so any client of the same CA "
                    "could act as a replica",
                    "create one with `incumbent certificates --voter`, or pass node_names",
                )

    def not_a_node(self, stream: MessageStream[Any]) -> str:
        """Why the other side may not act as a node; "" if it may."""
        if not self._patterns:
            return ""
        names = sorted(stream.peer_names)
        if any(fnmatchcase(name, pattern) for name in names for pattern in self._patterns):
            return ""
        shown = ", ".join(names)[:200] or "no DNS name"
        return f"the certificate for {shown} is not a node certificate ({', '.join(self._patterns)})"

    async def dial(self, stream: MessageStream[Any], address: Address) -> None:
        """Connect `stream` to a node. Raises TlsMismatch, or another OSError if a retry may succeed."""
        stream.is_trusted = lambda: not self.not_a_node(stream)
        try:
            async with asyncio.timeout(DIAL_S_MAX):
                await dial(lambda: stream, address, self.tls)
        except ConnectionError as error:
            cause = error.__cause__
            if isinstance(cause, ssl.SSLError) and not isinstance(cause, ssl.SSLEOFError):
                raise TlsMismatch(str(error)) from error
            raise
        if stream.ending and (problem := self.not_a_node(stream)):
            raise TlsMismatch(problem)

    async def check_closed(self, stream: MessageStream[Any], address: Address) -> None:
        """Call when the node has closed a dialled connection. Raises TlsMismatch if that is the reason."""
        if stream.has_received:
            self._silent_closes.pop(address, None)
            return
        self._silent_closes[address] = self._silent_closes.get(address, 0) + 1
        if self._silent_closes[address] < SILENT_CLOSES_MAX:
            return
        if self.tls is not None:  # in TLS 1.3 the client's handshake ends before its certificate is checked
            raise TlsMismatch("the node rejects this certificate: it has expired, or is from another CA")
        if await _speaks_tls(address):  # a proxy whose backend is down also closes without a response
            raise TlsMismatch("the node requires TLS, and `tls` is not set")


def _patterns_like(own_names: frozenset[str] | None) -> list[str]:
    if own_names is None:  # an unverifiable certificate must not switch the check off
        return [f"*.{DOMAIN}"]
    return sorted(f"*.{name.partition('.')[2]}" for name in own_names if fnmatchcase(name, f"*.*.{DOMAIN}"))


async def _speaks_tls(address: Address) -> bool:
    """Start a handshake that trusts no CA: only a TLS server gets as far as failing verification."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        async with asyncio.timeout(DIAL_S_MAX):
            transport = await connect_protocol(asyncio.Protocol(), *address, ssl=context)
    except OSError as error:
        return isinstance(error, ssl.SSLCertVerificationError)
    transport.abort()
    return True
