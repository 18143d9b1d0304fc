"""Turns help texts and docstrings into Markdown."""

import re
from collections.abc import Iterable, Sequence

LITERAL = re.compile(
    r"`[^`]*`|(\[\[allow]]|\$?INCUMBENT_[A-Z_]+(?:=1)?|--[a-z][a-z-]*|\w+://|\b[a-z]+(?:_[a-z]+)+)"
)
"""What is already quoted, or else a name that a terminal shows without quotes."""


def sentence(text: str) -> str:
    text = " ".join(text.replace("``", "`").split())
    text = LITERAL.sub(lambda found: f"`{found[1]}`" if found[1] else found[0], text)
    is_list_of_values = re.match(r"\w+(, | or |:|=)", text)
    return (text if is_list_of_values else text[0].upper() + text[1:]).removesuffix(".") + "."


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(row)} |\n" for row in (header, *rows)]
    return "".join([lines[0], "|---" * len(header) + "|\n", *lines[1:]])
