"""Installed from a wheel, a source archive and a git address into an empty environment elsewhere, everything is there."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import uv

from incumbent import __version__
from tests.examples import ROOT, blocks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def run(*command: str | Path, cwd: Path) -> str:
    done = subprocess.run(command, cwd=cwd, env=clean(cwd), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def clean(home: Path) -> dict[str, str]:
    kept = {
        name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "INCUMBENT_"))
    }
    return kept | {"HOME": str(home)}


def first_line(environment: Path, program: str, home: Path) -> str:
    command = [environment / "python", "-u", "-c", program]
    with subprocess.Popen(command, cwd=home, env=clean(home), stdout=subprocess.PIPE, text=True) as running:
        try:
            assert running.stdout
            return running.stdout.readline()
        finally:
            running.kill()


@pytest.fixture(params=["wheel", "sdist", "git"])
def environment(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """Its programs."""
    if request.param == "git":
        if not (ROOT / ".git").exists():
            pytest.skip("this is no clone")
        source = f"git+file://{ROOT}"
    else:
        run(
            sys.executable, "-m", "hatchling", "build", "-t", request.param, "-d", tmp_path / "dist", cwd=ROOT
        )
        (built,) = (tmp_path / "dist").iterdir()
        source = str(built)
    run(sys.executable, "-m", "venv", tmp_path / "env", cwd=tmp_path)
    scripts = tmp_path / "env" / "bin"
    run(
        scripts / "python",
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        source,
        cwd=tmp_path,
    )
    return scripts


@pytest.mark.long
def test_an_installed_release_works(environment: Path, tmp_path: Path) -> None:
    assert run(environment / "incumbent", "--version", cwd=tmp_path).startswith("incumbent ")
    report = json.loads(run(environment / "incumbent", "demo", "--rounds", "1", "--json", cwd=tmp_path))
    assert report["verdict"] == "ok"
    election, lock, schedule, share = blocks(ROOT / "README.md", "python")
    set_up = election.partition("def work")[0]
    schedule = schedule.replace('"1h"', '"1s"')
    assert first_line(environment, election, tmp_path).startswith("leading with token ")
    assert first_line(environment, set_up + lock, tmp_path).startswith("shipping order 17 with token ")
    assert first_line(environment, set_up + schedule, tmp_path).startswith("reporting until ")
    assert re.search("acme|globex", first_line(environment, set_up + share, tmp_path))


@pytest.mark.long
@pytest.mark.parametrize("tool", ["pip", "uv"])
@pytest.mark.parametrize("source", ["git", "wheel"])
def test_the_commands_of_the_installation_page(tool: str, source: str, tmp_path: Path) -> None:
    if not (ROOT / ".git").exists():
        pytest.skip("this is no clone")
    page = ROOT / "docs/start/install.md"
    pip_git, pip_wheel = blocks(page, "console")
    if tool == "pip":
        script, python = pip_git if source == "git" else pip_wheel, "python"
    else:
        add_git, add_wheel = re.findall(r"`(uv add .*?)`", page.read_text())
        add = {
            "git": pip_git.splitlines()[0].replace("pip install", add_git),
            "wheel": f"{pip_wheel.splitlines()[0]}\n{add_wheel}",
        }
        script, python = f"uv init --python env/bin/python --name shop\n{add[source]}", "uv run python"
    for shown, real in {
        "$ ": "",
        "https://git.example.com/incumbent.git": f"file://localhost{ROOT}",
        "COMMIT": run("git", "rev-parse", "HEAD", cwd=ROOT).strip(),
        "VERSION": __version__,
    }.items():
        script = script.replace(shown, real)
    run(sys.executable, "-m", "venv", tmp_path / "env", cwd=tmp_path)
    shutil.copy(uv.find_uv_bin(), tmp_path / "env/bin")
    lines = ['PATH="$PWD/env/bin:$PATH"', "unset VIRTUAL_ENV", script, f"{python} -c 'import psycopg'"]
    lines.append(f"{python.removesuffix('python')}incumbent --version")
    assert run("sh", "-ec", "\n".join(lines), cwd=tmp_path).endswith(f"incumbent {__version__}\n")
