"""The examples of README and docs, for tests that run them.

A Python block that begins with a file's name, as in ``# worker.py``, is a whole program. Any other is a fragment, which runs
with the names that its page takes for granted.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

ROOT: Final = Path(__file__).parent.parent
PAGES: Final = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
EXAMPLE_PAGES: Final = sorted(
    [
        *ROOT.glob("docs/frameworks/[a-z]*.md"),
        *(ROOT / f"docs/data/{name}.md" for name in ("cache", "log", "matching_engine")),
    ]
)
"""The programs of these pages are also files in `examples/`."""
FOLDERS: Final = {"log": "message_log"}
"""The folders in `examples/` that are not named after their pages."""


class Program(NamedTuple):
    page: Path
    name: str
    text: str

    def save(self, directory: Path) -> Path:
        path = directory / self.name
        path.write_text(self.text)
        return path


def programs(page: Path) -> Iterator[Program]:
    for text in blocks(page, "python"):
        if named := re.match(r"# (\w+\.py)\n", text):
            yield Program(page, named[1], text)


def example_files() -> dict[Path, str]:
    """The last version of each program on its page. The Django project is maintained by hand."""
    return {
        ROOT / "examples" / FOLDERS.get(page.stem, page.stem) / program.name: program.text
        for page in EXAMPLE_PAGES
        for program in programs(page)
        if page.stem != "django"
    }


def deployment_files() -> dict[Path, str]:
    """The units, settings and manifests that pages show in full."""
    page = ROOT / "docs/operations/deployment.md"
    (scheduler,) = blocks(page, "ini")
    (deployment,) = blocks(page, "yaml")
    (node,) = blocks(ROOT / "docs/cluster/operating.md", "toml")
    files = {
        "systemd/scheduler.service": scheduler,
        "systemd/node.toml": node,
        "kubernetes/deployment.yaml": deployment,
    }
    return {ROOT / "examples" / name: text for name, text in files.items()}


def blocks(page: Path, *languages: str) -> list[str]:
    return re.findall(
        rf"^```(?:{'|'.join(languages)})\n(.*?)^```$", page.read_text(), re.DOTALL | re.MULTILINE
    )


def sections(page: Path) -> dict[str, list[str]]:
    """The Python blocks of a page, by the heading above them."""
    parts = re.split(r"^##+ (.*)$", page.read_text(), flags=re.MULTILINE)
    return {
        title: re.findall(r"^```python\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
        for title, text in zip(parts[1::2], parts[2::2], strict=True)
    }


async def run(fragment: str, *replaced: tuple[str, str], **names: Any) -> dict[str, Any]:
    """Run it, with other texts in place of paths and addresses that exist elsewhere. Gives the names that it leaves."""
    for shown, real in replaced:
        assert shown in fragment
        fragment = fragment.replace(shown, real)
    running = eval(compile(fragment, "<docs>", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    if running is not None:
        await running
    return names


if __name__ == "__main__":
    for file, source in (example_files() | deployment_files()).items():
        file.parent.mkdir(exist_ok=True)
        file.write_text(source)
