"""``python -m tests.sim.stories``: run stories, and show or write the differences to their expected traces."""

import argparse
import sys
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput
from tests.sim import stories
from tests.sim.stories.commands import COMMANDS
from tests.sim.stories.runner import difference, retell

STORIES: Final = Path("tests/stories")


def main(arguments: list[str] | None = None) -> int:
    """Returns the exit code: 0 if all traces are as expected or were rewritten, 1 if not, 2 if there are no stories."""
    language = "\n".join(f"  {command.usage}\n      {command.meaning}" for command in COMMANDS.values())
    parser = argparse.ArgumentParser(
        prog="python -m tests.sim.stories",
        description=stories.__doc__,
        epilog=f"commands of a story:\n{language}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--rewrite", action="store_true", help="write the present traces into the files")
    parser.add_argument("files", nargs="*", type=Path, metavar="FILE", help=f"default: all below {STORIES}")
    options = parser.parse_args(arguments)
    files: list[Path] = options.files or sorted(STORIES.rglob("*.story"))
    if not files:
        sys.stderr.write(f"no stories in {STORIES}: name files, or go to the repository's root\n")
        return 2
    failed = sum(not _play(path, rewrite=options.rewrite) for path in files)
    sys.stdout.write(f"{len(files)} stories, {failed} not as expected\n")
    return 1 if failed else 0


def _play(path: Path, *, rewrite: bool) -> bool:
    """Whether the trace is as expected, or was rewritten."""
    try:
        text = path.read_text(encoding="utf-8")
        if rewrite:
            told = retell(str(path), text)
            if told != text:
                path.write_text(told, encoding="utf-8")
                sys.stdout.write(f"rewritten: {path}\n")
            return True
        found = difference(str(path), text)
    except InvalidInput as error:
        sys.stdout.write(f"{error}\n")
        return False
    except Exception as error:
        where = getattr(error, "__notes__", [])
        sys.stdout.write("\n".join([*where, f"{type(error).__name__}: {error}"]) + "\n")
        return False
    sys.stdout.write(found)
    return not found
