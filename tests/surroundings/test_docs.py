"""The files of the deployment and framework pages: units, a manifest, and servers whose workers lead."""

import os
import re
import shutil
import subprocess
import sys
import time
import tomllib
from pathlib import Path

import pytest
import yaml

import incumbent
from incumbent.cli import build_parser
from incumbent.cli.serve import OPTIONS
from tests.examples import ROOT, blocks
from tests.surroundings.programs import PACKAGES, SRC, installed

PAGE = ROOT / "docs/operations/deployment.md"
UNITS = [(ROOT / f"examples/systemd/{name}.service").read_text() for name in ("scheduler", "incumbent")]


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd")
@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.split("/")[-1].split(".")[0])
def test_systemd_takes_each_unit(unit: str, tmp_path: Path) -> None:
    path = tmp_path / "page.service"
    path.write_text(re.sub("^ExecStart=[^ ]*", "ExecStart=/bin/true", unit, flags=re.MULTILINE))
    said = subprocess.run(["systemd-analyze", "verify", path], capture_output=True, text=True, check=False)
    assert (said.returncode, said.stderr) == (0, "")


def test_a_unit_starts_a_voter_by_the_file_that_is_shown() -> None:
    (command,) = re.findall(r"^ExecStart=\S*/incumbent (.*)$", "".join(UNITS), flags=re.MULTILINE)
    (settings,) = blocks(ROOT / "docs/cluster/operating.md", "toml")
    assert build_parser().parse_args(command.split()).config == "/etc/incumbent/node.toml"
    assert tomllib.loads(settings).keys() <= {option.key for option in OPTIONS}


def test_the_manifest_selects_its_own_pods() -> None:
    (manifest,) = blocks(PAGE, "yaml")
    spec = yaml.safe_load(manifest)["spec"]
    assert spec["selector"]["matchLabels"] == spec["template"]["metadata"]["labels"]
    pod = spec["template"]["spec"]
    mounted = {mount["name"] for each in pod["containers"] for mount in each["volumeMounts"]}
    assert mounted == {volume["name"] for volume in pod["volumes"]}


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "gunicorn --workers 2 --bind 127.0.0.1:0 web:app",
        "celery --app tasks worker --concurrency 2 --pool prefork --loglevel ERROR",
    ],
    ids=["gunicorn", "celery"],
)
def test_one_of_the_workers_leads(command: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    shutil.copytree(ROOT / "examples/workers/shop", tmp_path, dirs_exist_ok=True)
    (tmp_path / "web.py").write_text("def app(environ, start_response): ...\n")
    environment = os.environ | {
        "PYTHONPATH": os.pathsep.join(map(str, [SRC, installed(PACKAGES)])),
        "INCUMBENT_URL": f"local://{tmp_path}/election",
    }
    with (
        subprocess.Popen([sys.executable, "-m", *command.split()], cwd=tmp_path, env=environment) as server,
        incumbent.blocking.connect(environment["INCUMBENT_URL"]) as cluster,
    ):
        try:
            while len(candidates := cluster.election("scheduler").candidates()) < 2:
                time.sleep(0.1)
            assert [candidate.leads for candidate in candidates] == [True, False]
            server.terminate()
            assert server.wait(20) == 0
            assert cluster.election("scheduler").candidates() == ()
            assert "Traceback" not in capfd.readouterr().err
        finally:
            server.kill()
