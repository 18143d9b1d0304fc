"""Parses and checks network addresses. PURE."""

from __future__ import annotations

from ipaddress import ip_address

from incumbent.errors import InvalidInput

Address = tuple[str, int]
"""Host and port."""


def address_of(field: str, text: str) -> Address:
    """``host:port``. Raises InvalidInput."""
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise InvalidInput(field, f"{text!r} is not host:port", "write it like 10.0.0.7:7001")
    return host.strip("[]"), int(port)


def is_loopback(host: str) -> bool:
    """True for ``localhost`` and loopback addresses. Any other name may lead anywhere, so it is not looked up."""
    try:
        return ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return host == "localhost"
