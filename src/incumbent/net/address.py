"""Parses and checks network addresses. PURE."""

from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import Final

from incumbent.errors import InvalidInput

Address = tuple[str, int]
"""Host and port."""
PORT_MAX: Final = 65_535
_DIGITS_MAX: Final = 10  # leaves room for leading zeros


def split_address(text: str) -> tuple[str, int | None] | None:
    """Split ``host``, ``host:port`` or ``[IPv6]:port``, ignoring spaces around it. None if it is none of these."""
    text = text.strip()
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or rest[:1] not in ("", ":"):
            return None
        port = rest[1:]
    else:
        host, _, port = text.partition(":")
    if not host:
        return None
    if not port:
        return host, None
    is_port = port.isascii() and port.isdigit() and len(port) <= _DIGITS_MAX and int(port) <= PORT_MAX
    return (host, int(port)) if is_port else None


def address_of(field: str, text: str, *, needs_brackets: bool = False) -> Address:
    """Parse ``host:port``. Raises InvalidInput.

    Recipes have always accepted, and stored, an IPv6 address and a port without brackets, such as ``::1:7001``.
    """
    found = split_address(text)
    if found is None and not needs_brackets:
        bare, _, digits = text.strip().rpartition(":")
        with suppress(ValueError):
            IPv6Address(bare)
            found = split_address(f"[{bare}]:{digits}")
    host, port = found or ("", None)
    if port is None:
        raise InvalidInput(
            field,
            f"{text[:80]!r} is not an address",
            "use host:port, such as 10.0.0.7:7001 or [fd00::7]:7001",
        )
    return host, port


def show_address(address: Address) -> str:
    """The address as in a URL."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """True for ``localhost`` and loopback addresses. Any other name may lead anywhere, so it is not looked up."""
    try:
        return ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return host == "localhost"
