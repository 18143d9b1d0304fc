"""``incumbent completion SHELL``: print a script for the shell; it asks this command again for what can follow."""

import argparse
from collections.abc import Iterator, Sequence
from typing import Final

from incumbent.cli.options import CliCommand

SCRIPTS: Final = {
    "bash": """\
_incumbent() {
    local IFS=$'\\n'
    COMPREPLY=($(incumbent completion bash "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _incumbent incumbent
""",
    "zsh": """\
#compdef incumbent
_incumbent() {
    local -a found
    found=(${(f)"$(incumbent completion zsh "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    if (( $#found )); then compadd -a found; else _files; fi
}
compdef _incumbent incumbent
""",
    "fish": """\
function __incumbent
    set -l found (incumbent completion fish (commandline -opc)[2..] (commandline -ct) 2>/dev/null)
    test -n "$found"; and printf '%s\\n' $found; or __fish_complete_path (commandline -ct)
end
complete -c incumbent -f -a '(__incumbent)'
""",
}


def _completion(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("shell", choices=tuple(SCRIPTS), metavar="SHELL", help=", ".join(SCRIPTS))
    # The script passes the words typed so far, and receives what can follow.
    parser.add_argument("words", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)


COMPLETION: Final = CliCommand(
    "completion",
    "print a script that completes commands and options",
    'eval "$(incumbent completion bash)"',
    "incumbent.cli.completion:completion",
    _completion,
)


def completion(arguments: argparse.Namespace) -> int:
    """Print the script, or what can follow the words that were typed."""
    if arguments.words:
        print("\n".join(_candidates(arguments.parser, arguments.words)))
    else:
        print(SCRIPTS[arguments.shell], end="")
    return 0


def _candidates(parser: argparse.ArgumentParser, words: Sequence[str]) -> Iterator[str]:
    """The commands, options and choices that begin with the last word; none where a file or a value is expected."""
    *before, last = words
    expects_value: argparse.Action | None = None
    for word in before:
        options = parser._option_string_actions  # noqa: SLF001  - argparse has no public way to list them
        expects_value = options.get(word)
        if expects_value is not None and expects_value.nargs == 0:
            expects_value = None
        for action in parser._actions:  # noqa: SLF001
            if isinstance(action, argparse._SubParsersAction) and word in action.choices:  # noqa: SLF001
                parser = action.choices[word]
                break
    if expects_value is not None:
        possible = list(map(str, expects_value.choices or ()))
    else:
        possible = [str(c) for a in parser._actions if not a.option_strings for c in a.choices or ()]  # noqa: SLF001
        if last.startswith("-"):
            possible += parser._option_string_actions  # noqa: SLF001
    yield from (one for one in possible if one.startswith(last))
