"""`make bench` runs the commands of the performance page and of RESULTS.md, and resumes."""

import re

from bench import __main__ as runner


def test_every_benchmark_that_the_page_names_is_run():
    page = runner.published()
    scripts = {command.split()[0].removeprefix("bench/") for command in runner.commands(page)}
    assert scripts == set(re.findall(r"\w+\.py\b", page))
    assert {"defaults.py", "standby.py"} <= scripts  # one from each page


def test_a_result_is_kept_and_a_failure_is_not(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    script = tmp_path / "one.py"
    script.write_text("raise SystemExit(1)")
    assert not runner.run("one.py", tmp_path)
    script.write_text("print('measured')")
    assert runner.run("one.py", tmp_path)
    script.unlink()
    assert runner.run("one.py", tmp_path)
    assert capsys.readouterr().out.count("measured") == 2
