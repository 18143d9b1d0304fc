"""Odd names for tests of engines and output: a careless key, path, pattern, page or terminal would misread them."""

from typing import Final

from incumbent.engines.api import NAME_BYTES_MAX

ODD: Final[tuple[str, ...]] = (
    *("/", "//", "/m", "/../x", "../", "..", ".", "\\", ":", "-1", "_", "a", "A", " ", "  "),
    *("%", "%2F", "%00", "%25", "%s %d %(x)s", "$(id)", "${HOME}", "`id`", "{x}", "#", "&", "=", ";", ","),
    *("'", '"', "'; DROP TABLE members; --", "' OR '1'='1", "<script>alert(1)</script>", "<!--"),
    *("*", "?", "[a-z]", "[!a]", "**/*", "(.*)", "^$"),
    *("\t\n", "\r\nERROR forged", "\x01", "\x7f", "\x9b", "\x1b[2J", "\x1b]0;title\x07", "\u2028", "\ufeff"),
    *("ü", "u\u0308", "K", "\u212a", "ﬁ", "fi", "\uff41", "ß", "ss", "\u0456", "i", "😀", "👩\u200d🚀"),
    *("\u202egnp.exe", "\u200f", "\u200b", "\ue000", "\uffff", "\U0010ffff"),
)
"""Some look alike, or become equal when they are normalised, case-folded, unquoted or used as a pattern."""
LEADING: Final[tuple[str, ...]] = (".", "../", "/", "-", "~", " ", "%", "#", "'", "\x1b[2J", "\ufeff")
"""Odd only at the beginning of a name."""

REFUSED: Final[tuple[str, ...]] = (
    *("", "a\0b", "\ud800", "a\udc80", "x" * (NAME_BYTES_MAX + 1), "ü" * (NAME_BYTES_MAX // 2 + 1)),
)
"""Every engine refuses these: a name is 1 byte to 1 KiB of UTF-8 without NUL."""


def odd_names(base: str) -> list[str]:
    """`base` alone, with each odd part, and at the greatest length."""
    names = [base, *(base + odd for odd in ODD), *(odd + base for odd in LEADING)]
    return [*names, base.ljust(NAME_BYTES_MAX, "x"), base + "ü" * ((NAME_BYTES_MAX - len(base)) // 2)]
