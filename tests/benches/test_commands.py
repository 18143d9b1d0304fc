"""Every module outside the `support` folders is a command, and the published commands are valid."""

import re
import shlex
from argparse import ArgumentParser
from importlib import import_module

import pytest
from bench.__main__ import commands

from tests.benches.scripts import MODULES, is_command
from tests.test_docs import PAGES

TEXT = "\n".join(page.read_text() for page in PAGES)


class Parsed(Exception):
    """Stops a command before it measures anything."""


def parse(monkeypatch, module, *words):
    """Run the command until it has parsed its arguments."""
    parse_args = ArgumentParser.parse_args

    def parse_and_stop(parser):
        parser.allow_abbrev = False
        parse_args(parser, words)
        raise Parsed

    main = import_module(module).main
    with monkeypatch.context() as patch, pytest.raises(Parsed):
        patch.setattr(ArgumentParser, "parse_args", parse_and_stop)
        main()


@pytest.mark.parametrize("module", [module for module in MODULES if is_command(module)])
def test_a_module_outside_support_is_a_command(module, monkeypatch, capsys):
    assert '\nif __name__ == "__main__":\n' in MODULES[module].read_text()
    with pytest.raises(SystemExit, match=r"^0$"):
        parse(monkeypatch, module, "--help")
    assert "usage:" in capsys.readouterr().out


def test_no_other_module_parses_options():
    others = [module for module in MODULES if not is_command(module)]
    assert "bench.locks.support.rates" in others
    assert [module for module in others if "parse_args" in MODULES[module].read_text()] == []


@pytest.mark.parametrize("command", commands(TEXT))
def test_a_published_command_accepts_its_arguments(command, monkeypatch):
    name, *words = shlex.split(command)
    module = f"{name}.__main__" if MODULES[name].name == "__init__.py" else name
    assert is_command(module)
    parse(monkeypatch, module, *words)


@pytest.mark.parametrize("words", [("--unknown",), ("--trials", "many"), ("--tri", "3")])
def test_wrong_arguments_are_noticed(words, monkeypatch):
    with pytest.raises(SystemExit, match=r"^2$"):
        parse(monkeypatch, "bench.elections.defaults", *words)


def test_the_pages_publish_no_command_in_another_form():
    checked = {command.split()[0] for command in commands(TEXT)}
    assert set(re.findall(r"-m\s+(bench\.[\w.]*\w)", TEXT)) == checked
    assert re.findall(r"\bbench/[\w/]+\.py", TEXT) == []


def test_the_modules_that_benchmarks_name_exist():
    """Child programs and preloaded modules are named in strings, and a failed preload is silent."""
    source = "".join(path.read_text() for path in MODULES.values())
    named = set(re.findall(r'"(bench(?:\.\w+)+)"', source)) - {"bench.db"}
    assert "bench.systems.support.partition_broker" in named
    assert named <= MODULES.keys()
