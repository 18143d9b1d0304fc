"""The commands and their options, from the parser."""

import argparse
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from incumbent.cli import GROUPS, build_parser
from tests.reference.markdown import sentence, table

COMMON_FROM = 4
"""An argument that this many commands have is described once."""
USAGE_OPTIONS_MAX = 5


class Argument(NamedTuple):
    label: str
    usage: str
    help: str

    @property
    def is_option(self) -> bool:
        return self.label.startswith("-")


def subcommands(parser: argparse.ArgumentParser) -> Mapping[str, argparse.ArgumentParser]:
    return next(
        (each.choices for each in parser._actions if isinstance(each, argparse._SubParsersAction)), {}
    )


def arguments(parser: argparse.ArgumentParser) -> list[Argument]:
    """The positional arguments, and then the options."""
    found = []
    for action in parser._actions:
        if (
            isinstance(action, argparse._SubParsersAction | argparse._HelpAction)
            or action.help == argparse.SUPPRESS
        ):
            continue
        assert action.help, f"{parser.prog} {action.dest} has no help"
        choices = "{" + ",".join(action.choices) + "}" if action.choices else ""
        value = "" if action.nargs == 0 else str(action.metavar or choices or action.dest.upper())
        label = f"{', '.join(action.option_strings)} {value}".strip()
        usage = " ".join([*action.option_strings[:1], value, "…" * (action.nargs == "+")]).strip()
        is_required = action.required if action.option_strings else action.nargs != "?"
        found.append(Argument(label, usage if is_required else f"[{usage}]", action.help))
    return sorted(found, key=lambda each: each.is_option)


def common(parsers: Iterable[argparse.ArgumentParser]) -> list[Argument]:
    counts = Counter(each for parser in parsers for each in arguments(parser))
    return [each for each, count in counts.items() if count >= COMMON_FROM]


def described(found: Iterable[Argument]) -> list[str]:
    rows = [(f"`{each.label}`", sentence(each.help)) for each in found]
    return [table(("Argument", "Description"), rows)] if rows else []


def usage(parser: argparse.ArgumentParser, shared: list[Argument]) -> str:
    if parser.usage and "\n" in parser.usage:  # the command has several forms
        return "\n".join(line.strip() for line in parser.usage.splitlines())
    found = arguments(parser)
    optional = [each for each in found if each.usage.startswith("[-")]
    if len(optional) <= USAGE_OPTIONS_MAX:
        return " ".join([parser.prog, *(each.usage for each in found)])
    shown = [each.usage for each in found if each not in optional or each in shared]
    return parser.usage or " ".join([parser.prog, *shown, "[OPTION …]"])


def command(parser: argparse.ArgumentParser, shared: list[Argument]) -> list[str]:
    """The paragraphs of one command's section."""
    assert parser.description
    assert parser.epilog
    verbs = subcommands(parser)
    lines = "".join(f"{usage(each, shared)}\n" for each in verbs.values() or [parser])
    parts = [f"### {parser.prog}\n", f"{sentence(parser.description)}\n", f"```text\n{lines}```\n"]
    parts += described(each for each in arguments(parser) if each not in shared)
    if verbs:
        parts += verb_tables(verbs, shared)
    if parser.epilog.startswith("example: "):
        return [*parts, f"Example: `{parser.epilog.removeprefix('example: ')}`\n"]
    return [*parts, f"```text\n{parser.epilog}```\n"]


def verb_tables(verbs: Mapping[str, argparse.ArgumentParser], shared: list[Argument]) -> list[str]:
    effects = [(f"`{name}`", sentence(verb.description or "")) for name, verb in verbs.items()]
    rows = []
    for each in dict.fromkeys(
        each for verb in verbs.values() for each in arguments(verb) if each not in shared
    ):
        having = [f"`{name}`" for name, verb in verbs.items() if each in arguments(verb)]
        lacking = [name for name, _ in effects if name not in having]
        where = ", ".join(having) if len(having) < len(lacking) else f"All but {', '.join(lacking)}"
        rows.append((f"`{each.label}`", where if lacking else "All", sentence(each.help)))
    return [table(("Verb", "Effect"), effects), table(("Argument", "Verbs", "Description"), rows)]


def commands() -> str:
    root = build_parser()
    parsers = subcommands(root)
    shared = common(parsers.values())
    parts = ["## Common arguments\n", *described([*shared, *arguments(root)])]
    for title, group in GROUPS.items():
        parts += [f"## {title}\n", *(part for each in group for part in command(parsers[each.name], shared))]
    return "\n".join(parts)
