"""Where a node listens: an address as people write it, and whether it may be used without TLS."""

from __future__ import annotations

from typing import Final

from incumbent.errors import InvalidInput
from incumbent.runtime.frames import Address
from incumbent.runtime.loopback import is_loopback
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes")

WILDCARDS: Final = ("0.0.0.0", "::")  # noqa: S104  - compared, not bound


def address_of(field: str, text: str) -> Address:
    """``host:port``. Raises InvalidInput."""
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise InvalidInput(field, f"{text!r} is not host:port", "write it like 10.0.0.7:7001")
    return host.strip("[]"), int(port)


def listen_address(text: str, *, is_secured: bool) -> Address:
    """Raises InvalidInput for an address that others reach, unless it is secured."""
    address = address_of("listen", text)
    if not is_secured and not is_loopback(address[0]):
        raise InvalidInput(
            "listen",
            f"{text} is not a loopback address, and TLS is not configured",
            "pass `tls`, or insecure=True",
        )
    return address


def advertised_address(address: str, listen: str) -> str:
    """Where other nodes connect to: `address`, or else `listen`. Raises InvalidInput."""
    host, port = address_of("address", address or listen)
    if host in WILDCARDS:
        if address:
            raise InvalidInput("address", f"{address} is a wildcard", "pass an address that others can reach")
        # Not an error: it works if all nodes run on one host.
        logger.warning("nodes on other hosts cannot connect to %s: pass address='HOST:%d'", listen, port)
    return address or listen
