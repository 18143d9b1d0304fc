"""Hides the engine's password in the values that a framework shows in its reports."""

import re
from collections.abc import Callable
from typing import Final

from incumbent.engines.url import SECRET_OPTIONS

MASK: Final = "********"
_IN_LOGIN: Final = re.compile(
    r"""
    (://[^\s/?#:]*:)  # the user
    (?!\d+[/?#])      # not a host and its port
    (?:(?!://)\S)+    # the password, whose special characters may not be escaped
    (?=@)
    """,
    re.VERBOSE,
)
_SECRET_NAMES: Final = "|".join(sorted(SECRET_OPTIONS))
_IN_OPTION: Final = re.compile(rf"([?&](?:\w*password|{_SECRET_NAMES})=)[^\s&]+", re.IGNORECASE)


def hide_passwords(text: str) -> str:
    """Mask the passwords of all URLs, because the engine often shares its server with a cache or a broker."""
    text = _IN_LOGIN.sub(rf"\1{MASK}", text)
    return _IN_OPTION.sub(rf"\1{MASK}", text)


def shown_setting(name: object, value: object, describe: Callable[[object], str]) -> object:
    """Return the value of a setting or variable, or text in its place if `describe` would reveal a password."""
    if str(name).upper().endswith("INCUMBENT_URL") and value:
        return MASK  # entirely, because a password can be anywhere in a malformed URL
    text = value if isinstance(value, str) else describe(value)
    hidden = hide_passwords(text)
    return value if hidden == text else hidden
