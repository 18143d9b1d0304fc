"""``incumbent certificates``: the files that it makes, and a first cluster that runs with them."""

import json
import os
import re
import signal
import ssl
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

import incumbent
from incumbent.cli import main
from incumbent.cli.certificates import command as certificates
from tests.examples import blocks
from tests.net.ports import free_addresses

PAGE = Path(__file__).parents[2] / "docs/cluster/README.md"
SEQUENCE = PAGE.read_text().partition("```sh\n")[2].partition("```")[0]
"""The first cluster of the manual."""
PROGRAM = """
import asyncio, os, incumbent
async def main():
    async with incumbent.connect(os.environ["INCUMBENT_URL"]) as cluster:
        async with cluster.election("jobs").campaign() as term:
            print("leading with token", term.token)
asyncio.run(main())
"""


def subject_names(certificate: Path) -> list[str]:
    found = ssl._ssl._test_decode_cert(str(certificate))
    return [value for _, value in found["subjectAltName"]]


@pytest.mark.slow
def test_the_first_cluster_has_tls(tmp_path: Path) -> None:
    """The commands of the manual, as they stand there, on free ports; then a program leads with the client's certificate."""
    commands = SEQUENCE
    for port, (_, free) in zip(("7401", "7402", "7403"), free_addresses("a", "b", "c").values(), strict=True):
        commands = commands.replace(port, str(free))
    environment = {k: v for k, v in os.environ.items() if not k.startswith("INCUMBENT_")}
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    command = ["bash", "-c", f'exec >out 2>err\n{commands}\n"$PYTHON" -c "$PROGRAM"']
    with subprocess.Popen(
        command,
        cwd=tmp_path,
        env=environment | {"PYTHON": sys.executable, "PROGRAM": PROGRAM},
        start_new_session=True,
    ) as shell:
        try:
            code = shell.wait(40)
        finally:
            os.killpg(shell.pid, signal.SIGKILL)
    printed = (tmp_path / "out").read_text()
    assert code == 0, (tmp_path / "err").read_text()
    assert "leading with token " in printed.splitlines()[-1]


def test_the_files_are_the_owners_alone_and_a_renewal_keeps_the_key(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    command = [
        "certificates",
        str(tmp_path / "tls"),
        "--voter",
        "a",
        "--client",
        "app",
        "--cluster",
        "orders",
    ]
    assert main([*command, "--json"]) == 0
    told = json.loads(capsys.readouterr().out)
    files = sorted((tmp_path / "tls").iterdir())
    assert [file.name for file in files] == ["a.key", "a.pem", "app.key", "app.pem", "ca.key", "ca.pem"]
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}
    assert subject_names(tmp_path / "tls/a.pem") == ["a.orders.incumbent"]
    assert subject_names(tmp_path / "tls/app.pem") == ["app"]
    assert told["certificates"]["app"]["key"] == str(tmp_path / "tls/app.key")
    before = {file.name: file.read_bytes() for file in files}
    assert main([*command, "--days", "9"]) == 0
    assert "run the same command again" in capsys.readouterr().out
    changed = {file.name for file in files if file.read_bytes() != before[file.name]}
    assert changed == {"a.pem", "app.pem"}


def test_a_new_ca_is_not_reported_like_a_renewal(tmp_path, capsys):
    def run(*more):
        assert main(["certificates", str(tmp_path), "--voter", "a", *more]) == 0
        return capsys.readouterr().out

    assert "NEW CA" in run()
    second = run("--client", "app")
    assert "NEW CA" not in second
    assert "renewed for a." in second
    assert "created for app" in second
    for file in tmp_path.glob("ca.*"):
        file.unlink()
    third = run()
    assert "NEW CA" in third
    assert "renewed" not in third


def test_a_certificate_is_not_called_valid_for_longer_than_its_ca(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(certificates, "AUTHORITY_DAYS", 10)
    command = ["certificates", str(tmp_path), "--voter", "a"]
    assert main([*command, "--days", "5"]) == 0
    assert capsys.readouterr().err == ""
    ca_end_s = ssl.cert_time_to_seconds(ssl._ssl._test_decode_cert(str(tmp_path / "ca.pem"))["notAfter"])
    ca_end = f"{datetime.fromtimestamp(ca_end_s, UTC):%Y-%m-%d}"
    assert main(command) == 0
    output = capsys.readouterr()
    assert f"valid until {ca_end}" in output.out
    assert "run the same command again" not in output.out
    assert f"the CA expires on {ca_end}" in output.err


@pytest.mark.parametrize(
    ("more", "words"),
    [
        ([], "incumbent: voter: "),
        (["--client", "x\nsubjectAltName=DNS:a.incumbent.incumbent"], "is not a name"),
        (["--client", "a.incumbent.incumbent"], "is the name of a voter"),
        (["--client", "a", "--voter", "a"], "same name"),
        (["--client", "ca"], "same name"),
    ],
)
def test_a_wrong_name_is_refused_before_anything_is_made(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], more: list[str], words: str
) -> None:
    assert main(["certificates", str(tmp_path / "tls"), *more]) == 2
    assert words in capsys.readouterr().err
    assert not (tmp_path / "tls").exists()


@pytest.mark.slow
def test_the_manuals_embedded_voter_leads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["certificates", "tls", "--voter", "a"]) == 0
    (example,) = blocks(PAGE, "python")
    host, port = free_addresses("a")["a"]
    example = re.sub(r"(?m)^PEERS = .*", f'PEERS = "a@{host}:{port}"', example)
    terms: list[incumbent.Term] = []
    names = {"incumbent": incumbent, "work": terms.append}
    exec(example.replace("/var/lib/app", str(tmp_path)), names)
    assert len(terms) == 1


def test_without_openssl_the_error_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["certificates", str(tmp_path / "tls"), "--client", "app"]) == 2
    assert "openssl was not found: install it" in capsys.readouterr().err


def test_an_authority_without_its_key_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "ca.pem").touch()
    assert main(["certificates", str(tmp_path), "--client", "app"]) == 2
    assert "only one of ca.pem and ca.key" in capsys.readouterr().err
