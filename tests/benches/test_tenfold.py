"""The benchmark that compares each feature at two sizes counts all processes, and fails if a cost grows."""

import subprocess
import sys

import pytest
from bench.growth import __main__ as growth
from bench.growth.support import processes
from bench.growth.support.rows import ROWS, Row, compare

from tests.benches.scripts import printed

ROW = Row("feature: size", 1, "a call", "module:function")


def measured(*samples_ms, peak_mib=50):
    return {"size": 1, "samples_ms": list(samples_ms), "peak_mib": peak_mib}


@pytest.mark.parametrize(
    ("row", "larger", "unexplained", "reasons"),
    [
        (ROW, measured(1.9, 1.9, 9, peak_mib=99), [], []),
        (ROW, measured(1, 2, 2), ["CPU"], []),
        (ROW, measured(1, peak_mib=100), ["memory"], []),
        (ROW._replace(cpu_reason="why"), measured(5, peak_mib=100), ["memory"], ["why"]),
        (ROW._replace(memory_reason="why"), measured(5), ["CPU"], []),
    ],
)
def test_a_ratio_of_two_needs_its_own_reason(row, larger, unexplained, reasons):
    result = compare(row, measured(1), larger)
    assert result["unexplained"] == unexplained
    assert result["reasons"] == reasons


@pytest.mark.parametrize(
    ("power", "failure"), [(0, None), (1, "FAILED: a ratio of 2 or more in list: names (CPU)")]
)
def test_the_command_fails_if_an_operation_costs_more_at_the_larger_size(power, failure, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["growth", "--only", "list"])
    monkeypatch.setattr(growth, "measure", lambda _row, size, *_: measured(size**power))
    assert growth.main() == failure
    assert f"| {10**power:.2f} |" in capsys.readouterr().out


@pytest.mark.long
def test_the_cpu_and_memory_of_a_grandchild_are_counted():
    burn = (
        "import sys, time\n"
        "data = b'x' * (64 << 20)\n"
        "while time.process_time() < 0.2: pass\n"
        "print(flush=True)\n"
        "sys.stdin.read()"
    )
    command = ["sh", "-c", '"$@"; echo; true', "sh", sys.executable, "-c", burn]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        shell.stdout.readline()
        (grandchild,) = processes.descendants(shell.pid)
        assert processes.cpu_s(grandchild) >= 0.2
        assert processes.peak_mib(grandchild) >= 64
        shell.stdin.close()
        shell.stdout.readline()
        assert processes.cpu_s(shell.pid) >= 0.18  # its parent's time includes it now, in steps of 10 ms


@pytest.mark.long
@pytest.mark.timeout(180)
@pytest.mark.parametrize("name", [row.name for row in ROWS])
def test_each_row_runs_at_a_tiny_size(name):
    cases = {case["name"]: case for case in printed("bench.growth", "--quick", "--only", name)["cases"]}
    assert cases[name]["cpu_ratio"] > 0
    assert cases[name]["memory_ratio"] > 0
