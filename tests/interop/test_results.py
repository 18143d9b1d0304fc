"""What `make interop` says is what pytest reported."""

import subprocess
from pathlib import Path

import pytest

from tests.interop import page
from tests.interop.__main__ import run, tell
from tests.interop.results import Result, cases, command
from tests.interop.versions import Server
from tests.servers.packages import FetchFailed, NotAvailable, fetch_all

SUITE = """
import pytest

@pytest.mark.parametrize("check", ["check_a", "check_b", "check_c", "check_d"])
@pytest.mark.parametrize("members", [1, 3])
def test_it_conforms(check, members):
    assert check != "check_b" or members == 1
    if check == "check_c" or (check == "check_d" and members == 1):
        pytest.skip("does not apply")
"""
OTHERS = """
def test_it_breaks():
    raise ValueError("it is broken")

def test_it_holds():
    pass
"""
BESIDE = """
def test_beside_go(record_property):
    record_property("beside", "Go: 7 terms")
"""


def test_server_that_this_machine_cannot_have_is_named(tmp_path, capsys):
    assert tell({Server("etcd", "etcd 9", []): NotAvailable("it needs Debian")}, tmp_path) == 0
    assert "NOT TRIED: etcd 9: it needs Debian" in capsys.readouterr().out


def test_failed_download_fails_the_run():
    def fetch():
        raise FetchFailed("no such version")

    with pytest.raises(SystemExit, match="no such version"):
        fetch_all({"etcd 9": fetch})


@pytest.mark.slow
def test_crash_of_pytest_counts_as_a_failure(tmp_path):
    test = tmp_path / "test_crash.py"
    test.write_text("import os\nos._exit(9)\n")
    server = Server("etcd", "etcd 9", [str(test)])
    (failed,) = Result.of(server, run(server, server.tests, tmp_path / "report.xml")).failed
    assert "exited with 9" in failed.said


@pytest.fixture
def reported(tmp_path: Path) -> Path:
    """By pytest itself."""
    for name, text in (("conformance", SUITE), ("others", OTHERS), ("beside", BESIDE)):
        (tmp_path / f"test_{name}.py").write_text(text)
    report = tmp_path / "report.xml"
    assert (
        subprocess.run(
            [*command(report), "--rootdir=.", "-o", "junit_family=xunit1", "-p", "no:cacheprovider"],
            cwd=tmp_path,
            capture_output=True,
            check=False,
        ).returncode
        == 1
    )
    return report


@pytest.mark.slow
def test_the_table_says_what_pytest_reported(reported: Path) -> None:
    server = Server("etcd", "etcd 9", ["test_conformance.py", "test_others.py"], "test_beside.py")
    told = Result.of(server, list(cases([reported])))
    assert (told.passed, [case.id for case in told.failed]) == (
        6,
        ["test_conformance.py::test_it_conforms[3-check_b]", "test_others.py::test_it_breaks"],
    )
    assert "it is broken" in told.failed[1].said
    assert page.table({server: told}).splitlines()[-1] == (
        "| `etcd://` | etcd 9 | 2 of 3 | 1 of 2 | Go: 7 terms |"
    )  # of the four checks one does not apply


@pytest.mark.slow
def test_a_server_can_have_a_part_of_the_tests(reported: Path) -> None:
    server = Server("etcd", "a pool", ["test_others.py"], only=("holds",))
    assert Result.of(server, list(cases([reported]))).columns() == ("-", "1", "-")
