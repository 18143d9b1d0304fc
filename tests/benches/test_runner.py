"""`make bench` runs the commands of the performance page and of RESULTS.md, and resumes."""

import re

import pytest
from bench import __main__ as runner


def test_every_benchmark_that_the_page_names_is_run():
    page = runner.published()
    modules = {command.split()[0] for command in runner.commands(page)}
    assert modules == set(re.findall(r"\bbench(?:\.growth|(?:\.\w+){2,})", page))
    assert re.findall(r"\w+\.py\b", page) == []
    assert {"bench.costs.footprint", "bench.systems.standby"} <= modules  # one from each page


@pytest.mark.parametrize(
    ("text", "modules"),
    [
        ("throughput", {"bench.cluster.throughput"}),
        ("failover", {"bench.cluster.failover"}),
        ("fleet", {"bench.locks.fleet", "bench.locks.suite"}),
        ("locks.load --burst 0", {"bench.locks.load"}),
        ("lock_load", {"bench.locks.load"}),
        ("lock_faults", {"bench.locks.faults"}),
        ("bench/locks.py --part snapshot", {"bench.locks.suite"}),
        ("standby.py", {"bench.systems.standby"}),
        ("nothing", set()),
    ],
)
def test_only_selects_by_module_or_by_name(text, modules):
    commands = runner.commands(runner.published())
    assert {command.split()[0] for command in commands if runner.matches(text, command)} == modules


def test_a_result_is_kept_and_a_failure_is_not(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    script = tmp_path / "one.py"
    script.write_text("raise SystemExit(1)")
    assert not runner.run("one", tmp_path)
    script.write_text("print('measured')")
    assert runner.run("one", tmp_path)
    script.unlink()
    assert runner.run("one", tmp_path)
    assert capsys.readouterr().out.count("measured") == 2
