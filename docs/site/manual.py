"""A Sphinx extension: adds the navigation and redirects, and warns about public names that have no docstring."""

import ast
import inspect
import re
import shutil
import sys
from functools import cache
from pathlib import Path

from docutils import nodes
from sphinx.application import Sphinx
from sphinx.pycode import ModuleAnalyzer
from sphinx.util.logging import getLogger

from incumbent import _public

# Sphinx finds the docstrings of attributes through `__module__`, so classes must keep their real one.
_public.set_public_module = lambda *_: None

NEED_DOCSTRING = {"class", "exception", "function", "method", "property", "data"}
REEXPORTED = {"incumbent.testing": "incumbent.engines.conformance"}
REDIRECT = """<!DOCTYPE html><title>Moved</title><script>location.replace("{0}" + location.hash)</script>
<noscript><meta http-equiv="refresh" content="0; url={0}"></noscript><a href="{0}">This page has moved.</a>
"""


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    """The pages hold no toctrees themselves, so that they also read well on a code host."""
    trees: dict[str, str] = {}
    parents, caption = [app.config.root_doc], ""
    for line in Path(app.confdir, "navigation.md").read_text().splitlines():
        if line.startswith("## "):
            caption = line.removeprefix("## ")
        elif entry := re.fullmatch(r"( *)- (.+ <)?([^>]+)(>?)", line):
            indent, title, name, end = entry.groups("")
            parents[len(indent) // 2 + 1 :] = [name]
            if parents[-2] == page:
                key = "" if indent else f":caption: {caption}\n"
                trees[key] = f"{trees.get(key, '')}{title}/{name}{end}\n"
    for options, entries in trees.items():
        source[0] += f"\n```{{toctree}}\n:hidden:\n{options}\n{entries}```\n"


@cache
def lazy_exports(module: str) -> dict[str, str]:
    """The module that defines each name which `module` imports lazily."""
    if module not in sys.modules:  # a class
        return {}
    statements = ast.parse(inspect.getsource(sys.modules[module])).body
    imports = [each for each in statements if isinstance(each, ast.ImportFrom) and each.is_lazy]
    return {alias.name: each.module for each in imports for alias in each.names}


def find_docstring(
    _app: Sphinx, _kind: str, name: str, _value: object, _options: object, lines: list[str]
) -> None:
    """A constant or a type alias is documented where it is defined, not where it is exported."""
    module, _, short = name.rpartition(".")
    if source := REEXPORTED.get(module) or lazy_exports(module).get(short):
        attributes = ModuleAnalyzer.for_module(source).find_attr_docs()
        lines[:] = attributes.get(("", short), lines)


def check_docstring(_app: Sphinx, _domain: str, kind: str, content: nodes.Element) -> None:
    if kind in NEED_DOCSTRING and not any(isinstance(child, nodes.paragraph) for child in content):
        signature = content.parent[0]
        name = f"{signature['module']}.{signature['fullname']}"
        getLogger(__name__).warning("the public %s %s has no docstring", kind, name)


def copy_front_page(app: Sphinx, error: Exception | None) -> None:
    if error is None and app.builder.format == "html":
        shutil.copy(app.outdir / f"{app.config.root_doc}.html", app.outdir / "index.html")


def write_redirects(app: Sphinx, error: Exception | None) -> None:
    for old, new in app.config.redirects.items() if error is None and app.builder.format == "html" else ():
        target, page = (
            app.builder.get_relative_uri(f"docs/{old}", f"docs/{new}"),
            app.outdir / f"docs/{old}.html",
        )
        if f"docs/{new}" not in app.env.found_docs or f"docs/{old}" in app.env.found_docs:
            getLogger(__name__).warning(
                "the redirect from %s to %s must lead from no page to a page", old, new
            )
        else:
            page.parent.mkdir(parents=True, exist_ok=True)
            page.write_text(REDIRECT.format(target))


def setup(app: Sphinx) -> dict[str, bool]:
    app.connect("source-read", add_navigation)
    app.connect("autodoc-process-docstring", find_docstring, priority=100)
    app.connect("object-description-transform", check_docstring)
    app.connect("build-finished", copy_front_page)
    app.add_config_value("redirects", {}, "")
    app.connect("build-finished", write_redirects)
    return {"parallel_read_safe": True}
