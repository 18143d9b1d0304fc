"""What `incumbent.Recorder` writes is what the checker reads. They share no code, so they could drift apart."""

import json
import os
import shlex
import subprocess
import sys
import threading
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from incumbent import EventKind, InvalidInput, LeadershipLost, Reason, Recorder, TermEvent, connect
from incumbent.check import history
from incumbent.check.leadership import ElectionVerdict, judge
from incumbent.fencing.refusals import Refusal
from incumbent.leadership.reports.recorder import CLOCK
from tests import examples

PAGE = examples.ROOT / "docs" / "reference" / "history.md"
PATIENCE_S = 60


def read(path: Path):
    return history.parse(path.read_text().splitlines())


def event(kind: EventKind, time_ns: int, deadline_ns: int) -> TermEvent:
    return TermEvent(
        kind=kind, election="e", candidate="a", token=5, time_ns=time_ns, pid=os.getpid(), deadline_ns=deadline_ns,
        reason=Reason.EXPIRED if kind in (EventKind.LOST, EventKind.RELEASED) else None,
    )  # fmt: skip


class ValidTerm:
    election, candidate, token = "e", "a", 5

    def check(self) -> None:
        pass


def test_checker_reads_every_kind_of_event(tmp_path: Path) -> None:
    recorder = Recorder(tmp_path / "history")
    for number, kind in enumerate(EventKind):
        recorder(event(kind, number, 99))
    recorder.check(ValidTerm())
    recorder.record(
        **Refusal(name="e", token=4, highest=5, holder="", highest_holder="", time_ns=CLOCK.now_ns()).event()
    )
    events = read(tmp_path / "history")
    kinds = ["elected", "extended", "jeopardy", "ended", "ended", "acting", "refused"]
    assert [each.kind for each in events] == kinds
    assert {each.process for each in events[:-1]} == {Recorder.process_name(os.getpid())}
    assert [each.deadline_ns for each in events[:2]] == [99, 99]
    assert (events[3].reason, events[-1].highest) == ("expired", 5)


@pytest.mark.parametrize("late", [EventKind.ELECTED, EventKind.EXTENDED])
def test_action_is_recorded_after_the_event_that_permits_it(tmp_path, monkeypatch, late) -> None:
    """A kill right after `check` must not leave an action outside the recorded term."""
    monkeypatch.setattr("incumbent.leadership.reports.recorder.CATCH_UP_NS_MAX", PATIENCE_S * 10**9)
    recorder = Recorder(tmp_path / "history")
    if late is EventKind.EXTENDED:
        recorder(event(EventKind.ELECTED, 1, 2))
    listener = threading.Timer(0.05, recorder, [event(late, 2, 2**62)])
    listener.start()
    recorder.check(ValidTerm())
    at_the_kill = read(tmp_path / "history")
    listener.join()
    assert at_the_kill[-1].kind == "acting"
    assert judge(at_the_kill).verdict is ElectionVerdict.OK


def test_action_is_recorded_even_if_the_listener_never_reports(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("incumbent.leadership.reports.recorder.CATCH_UP_NS_MAX", 1)
    Recorder(tmp_path / "history").check(ValidTerm())
    assert [finding.fault for finding in judge(read(tmp_path / "history")).findings] == ["acted_outside_term"]


async def test_failed_check_records_no_action(tmp_path: Path) -> None:
    recorder = Recorder(tmp_path / "history")
    async with connect(f"local://{tmp_path}/e") as cluster:
        async with cluster.election("e", listener=recorder).campaign() as term:
            recorder.check(term)
        with pytest.raises(LeadershipLost):
            recorder.check(term)
    events = read(tmp_path / "history")
    assert [each.kind for each in events if each.kind != "extended"] == ["elected", "acting", "ended"]
    assert judge(events).verdict is ElectionVerdict.OK


def test_unwritable_path_is_rejected_immediately(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match="missing") as caught:
        Recorder(tmp_path / "missing" / "history")
    assert caught.value.field == "path"


def test_file_stays_the_same_after_a_change_of_directory(tmp_path, monkeypatch) -> None:
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(tmp_path)
    recorder = Recorder("history")
    monkeypatch.chdir(tmp_path / "other")
    recorder.record("outage")
    assert len(read(tmp_path / "history")) == 1


WRITERS = """
import os, sys, threading
from incumbent import EventKind, Recorder, TermEvent

recorder = Recorder(sys.argv[1])

def write():
    for number in range(200):
        recorder(TermEvent(
            kind=EventKind.JEOPARDY, election="e" * 5000, candidate=str(os.getpid()), token=1, time_ns=number,
            pid=os.getpid(), deadline_ns=0,
        ))

threads = [threading.Thread(target=write) for _ in range(2)]
child = os.fork()
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
if child:
    os.waitpid(child, 0)
"""


@pytest.mark.slow
@pytest.mark.linux
def test_processes_forks_and_threads_share_a_file(tmp_path: Path) -> None:
    writers = [subprocess.Popen([sys.executable, "-c", WRITERS, tmp_path / "history"]) for _ in range(2)]
    assert [writer.wait(PATIENCE_S) for writer in writers] == [0, 0]
    events = read(tmp_path / "history")
    assert len(events) == 2 * 2 * 2 * 200
    assert len({each.process for each in events}) == 4
    assert all(each.process.startswith(f"{each.candidate}@") for each in events)


def follow_example(directory: Path, number: int, wait: str) -> tuple[int, dict]:
    """Run one console block of the page, with `wait` in place of the pause. Returns the checker's result."""
    for program in examples.programs(PAGE):
        assert program.name != "failover.py" or "time.sleep(3)" in program.text
        program._replace(text=program.text.replace("time.sleep(3)", wait)).save(directory)
    lines = examples.blocks(PAGE, "console")[number].replace("///tmp/", f"//{directory}/").splitlines()
    failover, check = (
        shlex.split(line)[2:] for line in lines if line.startswith(("$ python", "$ incumbent"))
    )

    def run(*words: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, *words]
        return subprocess.run(
            command, cwd=directory, stdout=subprocess.PIPE, text=True, timeout=PATIENCE_S, check=False
        )

    assert run(*failover).returncode == 0
    done = run("-m", "incumbent", *check)
    shown = "".join(f"{line}\n" for line in lines if not line.startswith("$ "))
    assert fnmatchcase(done.stdout, shown.replace("…", "*")), done.stdout
    return done.returncode, json.loads(run("-m", "incumbent", *check, "--json").stdout)


@pytest.mark.slow
@pytest.mark.linux
def test_example_passes_after_a_kill(tmp_path: Path) -> None:
    code, result = follow_example(tmp_path, 0, "time.sleep(1)")
    assert (code, result["verdict"], result["leaderships"]) == (0, "ok", 2)
    kinds = [each.kind for each in read(tmp_path / "history.jsonl")]
    assert (kinds.count("killed"), kinds.count("ended")) == (2, 0)
    assert kinds.count("acting") >= 2


@pytest.mark.slow
@pytest.mark.linux
def test_example_with_two_engines_is_rejected(tmp_path: Path) -> None:
    code, result = follow_example(tmp_path, 1, "second.stdout.peek()")  # waits until both lead
    assert (code, result["verdict"], result["overlaps"]) == (1, "violated", 1)
