"""The deployment files and the Django project in examples/, as far as they can be run without containers."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.error import HTTPError

import pytest
import yaml

from incumbent.cli import main
from tests.examples import ROOT, deployment_files
from tests.net.ports import free_addresses
from tests.servers.apiservers import ADMIN, RELEASED, api_servers

EXAMPLES = ROOT / "examples"
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not name.startswith(("INCUMBENT_", "DJANGO_"))
}


def test_deployment_files_match_their_pages() -> None:
    """To update the files after a change of a page: python -m tests.examples"""
    files = deployment_files()
    assert {path: path.read_text() for path in files} == files


def test_the_deployment_uses_the_service_account_that_has_the_role() -> None:
    account, role, binding = yaml.safe_load_all((EXAMPLES / "kubernetes/rbac.yaml").read_text())
    deployment = yaml.safe_load((EXAMPLES / "kubernetes/deployment.yaml").read_text())
    assert deployment["spec"]["template"]["spec"]["serviceAccountName"] == account["metadata"]["name"]
    assert binding["subjects"] == [{"kind": "ServiceAccount", **account["metadata"]}]
    assert binding["roleRef"]["name"] == role["metadata"]["name"]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(180)
def test_kubernetes_accepts_the_manifests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As `kubectl apply --dry-run=server --validate=strict` checks them."""
    monkeypatch.setenv("INCUMBENT_TEST_KUBERNETES", RELEASED)
    manifests = [
        each for path in EXAMPLES.glob("kubernetes/*.yaml") for each in yaml.safe_load_all(path.read_text())
    ]
    assert "StatefulSet" in {each["kind"] for each in manifests}
    (*_, deployment) = (each for each in manifests if each["kind"] == "Deployment")
    with api_servers(tmp_path) as servers:

        def create(manifest) -> None:
            group = ("/apis/" if "/" in manifest["apiVersion"] else "/api/") + manifest["apiVersion"]
            path = f"{group}/namespaces/my-app/{manifest['kind'].lower()}s?dryRun=All&fieldValidation=Strict"
            servers.ask("POST", path, token=ADMIN, body=manifest)

        servers.ask("POST", "/api/v1/namespaces", token=ADMIN, body={"metadata": {"name": "my-app"}})
        for manifest in manifests:
            create(manifest)
        deployment["spec"]["replica"] = 2
        with pytest.raises(HTTPError, match="400") as rejected:
            create(deployment)
        rejected.value.close()


def test_the_dockerfile_copies_files_of_the_build_context() -> None:
    copies = re.findall(r"^COPY (.*) \S+$", (EXAMPLES / "docker/Dockerfile").read_text(), re.MULTILINE)
    copied = " ".join(copies).split()
    context = re.findall(r"^!(.*)$", (EXAMPLES / "docker/Dockerfile.dockerignore").read_text(), re.MULTILINE)
    assert "pyproject.toml" in copied
    assert copied == context
    assert [name for name in copied if not (ROOT / name).exists()] == []


class Compose:
    """Runs the services of the Compose file as local processes, with their own ports and directories."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        text = (EXAMPLES / "docker/compose.yaml").read_text()
        self._file = yaml.safe_load(re.sub(r"\$\{PEERS-(.*)\}", r"\1", text).replace("$$", "$"))
        found = free_addresses("a", "b", "c", "http-a", "http-b", "http-c")
        self._ports = {name: port for name, (_, port) in found.items()}

    def _local(self, name: str, text: str) -> str:
        own = {
            "0.0.0.0:7400": f"127.0.0.1:{self._ports.get(name)}",
            "127.0.0.1:7481": f"127.0.0.1:{self._ports.get(f'http-{name}')}",
            "/data/": f"data-{name}/",
            "/run/incumbent": str(self._directory),
        }
        peers = {f"{voter}:7400": f"127.0.0.1:{self._ports[voter]}" for voter in "abc"}
        secrets = {
            secret["target"]: self._file["secrets"][secret["source"]]["file"]
            for secret in self._file["services"][name]["secrets"]
        }
        places = own | peers | secrets
        return re.sub("|".join(map(re.escape, places)), lambda found: places[found[0]], text)

    @contextmanager
    def running(self, name: str, command: str = "") -> Iterator[subprocess.Popen[bytes]]:
        service = self._file["services"][name]
        words = shlex.split(self._local(name, command or service["command"]))
        settings = {key: self._local(name, value) for key, value in service["environment"].items()}
        with (
            (self._directory / "log").open("ab") as log,
            subprocess.Popen(
                [sys.executable, "-m", "incumbent", *words],
                cwd=self._directory, env=ENVIRONMENT | settings, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            ) as process,
        ):  # fmt: skip
            try:
                yield process
            finally:
                process.kill()

    @property
    def log(self) -> str:
        return (self._directory / "log").read_text()


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_the_compose_services_elect_a_leader(tmp_path: Path) -> None:
    voters = ["--voter", "a", "--voter", "b", "--voter", "c"]
    assert main(["certificates", str(tmp_path / "tls"), *voters, "--client", "app"]) == 0
    compose = Compose(tmp_path)
    with ExitStack() as stack:
        processes = [
            stack.enter_context(compose.running(name)) for name in ("a", "b", "c", "worker", "guard")
        ]
        end_s = time.monotonic() + 120
        while not (re.search(r"(?m)^leading with token \d+$", compose.log) and "guarding a" in compose.log):
            assert [process.poll() for process in processes] == [None] * 5, compose.log
            assert time.monotonic() < end_s, compose.log
            time.sleep(0.05)
        processes[-1].terminate()
        processes[-1].wait(30)
    # The paths of the certificates are relative here, and the guardian runs in another directory.
    assert "cannot be used" not in compose.log


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_the_django_project_sends_one_report_per_period(tmp_path: Path) -> None:
    project = shutil.copytree(
        EXAMPLES / "django/shop", tmp_path / "shop", ignore=shutil.ignore_patterns("db.sqlite3*")
    )
    command = [sys.executable, "manage.py", "lead", "--once-per", "1d", "report", "send_report"]
    first, second = (
        subprocess.run(command, cwd=project, env=ENVIRONMENT, capture_output=True, text=True, check=False)
        for _ in range(2)
    )
    assert (first.returncode, first.stdout) == (0, "sending the report\n"), first.stderr
    assert (second.returncode, second.stdout) == (75, ""), second.stderr
