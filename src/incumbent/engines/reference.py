"""References to sessions: with one, any process can end that session. SECRET.

Every reference is a prefix that names the engine and a version, and a body. `PackedReference` has a MessagePack array as its body,
`Reference` a session's id and the URL of its server.
"""

from dataclasses import dataclass
from hashlib import sha256
from typing import ClassVar, Final, Self

import msgspec

from incumbent.engines.api import REF_BYTES_MAX
from incumbent.engines.inputs import check_ref
from incumbent.engines.url import scheme_of
from incumbent.errors import InvalidInput

URL_BYTES_MAX: Final = 3072
"""So that a reference stays below its 4 KiB."""
_ID_BYTES: Final = 16


def prefix(scheme: str) -> bytes:
    return f"incumbent-{scheme}/1/".encode()


def scheme_in(ref: bytes) -> str:
    """Return the scheme that a built-in engine's reference names."""
    return (
        ref.partition(b"/")[0].removeprefix(b"incumbent-").decode() if ref.startswith(b"incumbent-") else ""
    )


def body(ref: bytes, scheme: str) -> bytes:
    """What follows the prefix. Raises InvalidInput(field="ref") for anything but a reference of that engine."""
    check_ref(ref)
    if not ref.startswith(prefix(scheme)):
        raise not_a_reference(scheme)
    return ref.removeprefix(prefix(scheme))


def not_a_reference(scheme: str) -> InvalidInput:
    return InvalidInput(
        "ref", f"is not a reference to a session on {scheme}://", "pass a Session.ref unchanged"
    )


class PackedReference(msgspec.Struct, frozen=True, array_like=True):
    """Base class: the fields of a subclass, in their order, are the body."""

    scheme: ClassVar[str]
    too_long: ClassVar[tuple[str, str]] = ("url", "use shorter host names and file names")
    """The field to name when the reference has more than its 4 KiB, and the fix."""

    def is_valid(self) -> bool:
        """Whether the values can be those of a session."""
        raise NotImplementedError

    def to_bytes(self) -> bytes:
        """Raises InvalidInput when the reference is too long to hand on."""
        ref = prefix(self.scheme) + msgspec.msgpack.encode(self)
        if len(ref) > REF_BYTES_MAX:
            field, fix = self.too_long
            raise InvalidInput(
                field,
                f"makes a session's reference {len(ref)} bytes long",
                f"{fix} (the limit is {REF_BYTES_MAX} bytes)",
            )
        return ref

    @classmethod
    def from_bytes(cls, ref: bytes) -> Self:
        """Raises InvalidInput(field="ref")."""
        try:
            reference = msgspec.msgpack.decode(body(ref, cls.scheme), type=cls)
        except (ValueError, RecursionError) as error:
            raise not_a_reference(cls.scheme) from error
        if not reference.is_valid():
            raise not_a_reference(cls.scheme)
        return reference


@dataclass(frozen=True, slots=True)
class Reference:
    scheme: str
    session: bytes
    url: str  # with the password

    def to_bytes(self) -> bytes:
        return prefix(self.scheme) + self.session + self.url.encode()

    @classmethod
    def from_bytes(cls, ref: bytes, scheme: str) -> Reference:
        """Raises InvalidInput(field="ref")."""
        found = body(ref, scheme)
        try:
            url = found[_ID_BYTES:].decode()
        except UnicodeDecodeError:
            url = ""
        if "://" not in url or scheme_of(url) != scheme:
            raise not_a_reference(scheme)
        return cls(scheme, found[:_ID_BYTES], url)

    def __repr__(self) -> str:
        return f"Reference({self.scheme!r})"


def session_id(request_id: str) -> bytes:
    """The same request gives the same session. As hard to guess as the request's id."""
    return sha256(b"incumbent-session/" + request_id.encode()).digest()[:_ID_BYTES]


def check_url(url: str) -> None:
    """Raises InvalidInput for a URL that no reference has room for."""
    if len(url.encode()) > URL_BYTES_MAX:
        raise InvalidInput("url", "is too long", f"use at most {URL_BYTES_MAX} bytes")
