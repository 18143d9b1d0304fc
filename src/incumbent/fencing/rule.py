"""The rule by which every fence accepts or rejects a token, and the checks of tokens, names and holders.

A fence rejects a token that is lower than the highest accepted one. For example, the leader with token 7 is paused, and the next
leader writes with token 8. When the first one continues, its write with 7 is rejected. A fence also rejects an equal token of another
holder, if both holders are known. SQL and Lua repeat this rule; one test suite runs against all of them.
"""

import hashlib
import re
from dataclasses import dataclass
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.ids import TOKEN_INCARNATION_MAX, TOKEN_NATIVE_BITS

TOKEN_MAX: Final = (TOKEN_INCARNATION_MAX + 1 << TOKEN_NATIVE_BITS) - 1
TOKEN_DIGITS: Final = len(str(TOKEN_MAX))
KEY_BYTES_MAX: Final = 1024
"""Longer names are stored as their digest, because indexes limit the length of a key."""
HOLDER_BYTES_MAX: Final = 1024
_DIGEST: Final = "sha256:"
_TOKEN_TEXT: Final = re.compile(rf"[1-9][0-9]{{0,{TOKEN_DIGITS - 1}}}", re.ASCII)


@dataclass(frozen=True, slots=True)
class HighestToken:
    """The highest token that a resource accepted, and its holder."""

    token: int = 0  # 0: none yet
    holder: str = ""  # "": not known

    def refuses(self, token: int, holder: str) -> bool:
        """Whether a write with `token` must be refused."""
        if token != self.token:
            return token < self.token
        return "" not in (holder, self.holder) and holder != self.holder

    def raised(self, token: int, holder: str) -> HighestToken:
        """The highest token after an admitted write."""
        return HighestToken(token, holder or (self.holder if token == self.token else ""))


def check_token(token: int) -> int:
    """Raises InvalidInput for anything but a fencing token."""
    # Not a float: above 2**53 it loses the last digits, and two terms may differ only in these.
    if type(token) is not int or not 0 < token <= TOKEN_MAX:
        raise InvalidInput(
            "token",
            f"{token!r} is not a valid fencing token",
            "pass term.token, an integer from 1 to 2**63 - 1",
        )
    return token


def parse_token(text: str) -> int:
    """A token from its decimal digits, as in a header or a JSON text: no sign, point, space or leading zero.

    Raises InvalidInput for anything else.
    """
    if not _TOKEN_TEXT.fullmatch(text) or int(text) > TOKEN_MAX:
        shown = text[: 2 * TOKEN_DIGITS]
        raise InvalidInput(
            "token",
            f"{shown!r} is not a valid fencing token",
            "use an integer from 1 to 2**63 - 1, in plain digits",
        )
    return int(text)


def check_holder(holder: str) -> str:
    """Check the name of the candidate that writes; "" if it is not known. Raises InvalidInput."""
    if holder != "" and len(_encoded("holder", holder)) > HOLDER_BYTES_MAX:
        raise InvalidInput("holder", "is too long", f"use at most {HOLDER_BYTES_MAX} bytes of UTF-8")
    return holder


def key_of(name: str) -> str:
    """The key of a fence in its resource. Two names never have the same key. Raises InvalidInput."""
    encoded = _encoded("name", name)
    if not encoded:
        raise InvalidInput("name", "is empty", "pass the election's name, including the slot for a semaphore")
    if len(encoded) <= KEY_BYTES_MAX and not name.startswith(_DIGEST):
        return name
    return _DIGEST + hashlib.sha256(encoded).hexdigest()


def _encoded(field: str, text: str) -> bytes:
    try:
        encoded = text.encode()
    except UnicodeEncodeError as error:
        raise InvalidInput(field, "cannot be encoded as UTF-8", "remove the lone surrogates") from error
    if b"\0" in encoded:
        raise InvalidInput(field, f"{text[:40]!r} contains a NUL character", "remove it")
    return encoded
