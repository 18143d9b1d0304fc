"""The demo's parts, and that it leaves no process behind, however it ends."""

import asyncio
import io
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import cast

import pytest

from incumbent.check import history
from incumbent.check.history import HistoryEventKind as EventName
from incumbent.demo.election.faults import SHOWN, Failover, FaultKind, LeadershipBoard
from incumbent.demo.election.guardians import GuardianProcesses
from incumbent.demo.election.nodes import DemoFailed, DemoNodes, DemoProcess
from incumbent.demo.election.view import TITLES, TerminalView
from incumbent.demo.election.worker import DemoWorker, ResourceClient
from incumbent.leadership.campaign.preference import Preference
from incumbent.leadership.connect import connect
from incumbent.leadership.reports.recorder import Recorder
from incumbent.run.tree import children
from tests.net.ports import free_port

PATIENCE_S = 30.0


def processes_of(directory: Path) -> dict[int, str]:
    """Running processes whose command line contains this directory, and their guardians."""
    found: dict[int, str] = {}
    parents: dict[int, int] = {}
    for entry in Path("/proc").glob("[0-9]*"):
        try:
            line = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            fields = (entry / "stat").read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if fields[0] == "Z":
            continue
        parents[int(entry.name)] = int(fields[1])
        if str(directory) in line and "incumbent.demo.election" in line:
            found[int(entry.name)] = line
    for pid, parent in parents.items():
        if parent in found:
            found[pid] = f"child of {parent}"
    return found


def wait_until(what: str, holds: object) -> None:
    assert callable(holds)
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < deadline, what
        time.sleep(0.02)


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


# --- ends ---------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "code", "guardians_too"),
    [(signal.SIGINT, 130, True), (signal.SIGKILL, -signal.SIGKILL, False)],
)
def test_a_demo_that_is_ended_leaves_no_process(
    tmp_path: Path, number: signal.Signals, code: int, *, guardians_too: bool
) -> None:
    """Ctrl-C cleans up. After SIGKILL the kernel ends the nodes; the guardians go by themselves, once their time to end
    sessions is over."""
    kept = tmp_path / "kept"
    demo = subprocess.Popen(
        [sys.executable, "-m", "incumbent", "demo", "--rounds", "50", "--keep", str(kept)],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True,
    )  # fmt: skip
    guardians: set[int] = set()
    try:
        assert demo.stdout
        while "leads with token" not in demo.stdout.readline():
            assert demo.poll() is None, demo.communicate()
        seen = processes_of(kept)
        nodes = {pid for pid, line in seen.items() if "incumbent.demo.election" in line}
        guardians = set(seen) - nodes
        assert len(nodes) >= 3
        assert guardians
        demo.send_signal(number)
        _, errors = demo.communicate(timeout=PATIENCE_S)
        assert demo.returncode == code, errors
        assert "Traceback" not in errors
        wait_until("all nodes are dead", lambda: not any(is_alive(pid) for pid in nodes))
        if guardians_too:
            wait_until("all guardians are dead", lambda: not any(is_alive(pid) for pid in guardians))
    finally:
        demo.kill()
        demo.communicate()
        for pid in guardians:
            if is_alive(pid):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.slow
@pytest.mark.linux
async def test_a_demo_ends_the_guardians_of_workers_that_it_killed_earlier(tmp_path: Path) -> None:
    """Without a quorum, they would keep trying to end their sessions."""
    nodes = DemoNodes(tmp_path, ttl=60.0, on_line=lambda _name, _message: None)
    with ExitStack() as stack:
        try:
            await nodes.start()
            workers = [worker.process.pid for worker in nodes.workers.values()]
            wait_until("all have guardians", lambda: all(map(children, workers)))
            guardians = [pid for worker in workers for pid in children(worker)]
            stack.callback(stack.enter_context(GuardianProcesses(workers)).kill)
            for name in nodes.NAMES:
                nodes.kill(name)
            for worker in nodes.workers.values():
                await worker.end()
        finally:
            await nodes.end()
        wait_until("all guardians are dead", lambda: not any(map(is_alive, guardians)))


@pytest.mark.slow
async def test_a_demo_can_end_before_a_worker_has_begun_its_history(tmp_path: Path) -> None:
    nodes = DemoNodes(tmp_path, ttl=1.0, on_line=lambda _name, _message: None)
    await nodes._start("a")
    await nodes.end()
    assert [event.kind for event in history.parse(nodes.history())] == [EventName.KILLED]
    assert (tmp_path / "history-a-1.jsonl").stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
async def test_a_killed_process_gets_no_second_signal(tmp_path: Path, monkeypatch) -> None:
    child = await DemoProcess("b", "asyncio", [], tmp_path / "b.log", lambda _name, _message: None).start()
    child.signal(signal.SIGKILL)
    sent = []
    monkeypatch.setattr(child.process, "send_signal", sent.append)
    await child.end()
    assert (sent, child.process.returncode) == ([], -signal.SIGKILL)


@pytest.mark.linux
def test_kin_are_killed_after_their_parent() -> None:
    script = "import subprocess, sys; p = subprocess.Popen(['sleep', '60']); print(p.pid, flush=True); sys.stdin.read()"
    with subprocess.Popen(
        [sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as parent:
        assert parent.stdout
        child = int(parent.stdout.readline())
        with GuardianProcesses([parent.pid]) as kin:
            parent.kill()
            parent.wait()
            assert is_alive(child)
            kin.kill()
            wait_until("the orphan is dead", lambda: not is_alive(child))
            kin.kill()  # harmless


# --- failures are clear -----------------------------------------------------------------------------------------


async def test_a_node_that_dies_is_named_with_the_end_of_its_log(tmp_path: Path) -> None:
    child = DemoProcess("b", "tests.cli.no_such_module", [], tmp_path / "b.log", lambda _name, _message: None)
    await child.start()
    with pytest.raises(DemoFailed, match=r"(?s)node b ended while waiting for: hello.*b\| .*no_such_module"):
        await child.wait_for("hello", lambda _message: True)
    await child.end()


async def test_a_wait_is_bounded_and_shows_every_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("incumbent.demo.election.faults.WAIT_S_MAX", 0.01)
    nodes = DemoNodes(tmp_path, ttl=1.0, on_line=lambda _name, _message: None)
    for name in ("a", "b", "c", "resource"):
        (tmp_path / f"{name}.log").write_text(f"last words of {name}\n")
    with pytest.raises(
        DemoFailed, match=r"(?s)token above 7 in .*a\| last words of a.*resource\| last words"
    ):
        await LeadershipBoard().above(7, nodes)
    await nodes.end()


def test_a_kept_path_that_is_a_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    done = subprocess.run(
        [sys.executable, "-m", "incumbent", "demo", "--keep", str(tmp_path / "file")],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 2
    assert done.stderr.startswith("incumbent: --keep: ")
    assert done.stderr.count("\n") == 1


# --- the scoreboard ---------------------------------------------------------------------------------------------


async def test_a_failover_is_over_with_the_first_accepted_write(tmp_path: Path) -> None:
    """The new leader must have written: being elected is not enough."""
    board = LeadershipBoard()
    nodes = DemoNodes(tmp_path, ttl=1.0, on_line=board.on_line)
    board.on_line("a", {"event": "leading", "token": 5})
    board.on_line("resource", {"first_accepted": 5, "time_ns": 100})
    waiting = asyncio.ensure_future(board.above(5, nodes))
    board.on_line("b", {"event": "leading", "token": 8})
    await asyncio.sleep(0)
    assert (board.leader, board.token, waiting.done()) == ("a", 5, False)
    board.on_line("resource", {"first_accepted": 8, "time_ns": 200})
    assert await waiting == 200
    assert (board.leader, board.token) == ("b", 8)
    await nodes.end()


# --- the worker -------------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_node_knows_candidates_by_their_names_whatever_else_they_say(tmp_path: Path) -> None:
    """This happens after a hand-over that an operator requests during the demo."""
    port = free_port()
    url = f"cluster://{tmp_path}/a?cluster=demo&node=a&peers=a@127.0.0.1:{port}"
    async with connect(url, ttl=1.0, guardian=False) as cluster:
        recorder = Recorder(tmp_path / "history.jsonl")
        worker = DemoWorker("a", cluster, cast(ResourceClient, None), recorder)
        election = cluster.election("scheduler", candidate="b", preference=Preference(priority=1))
        async with election.campaign():
            assert (await worker._status())["candidates"] == ["b"]


# --- the view ---------------------------------------------------------------------------------------------------


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def shown(text: str) -> list[str]:
    """What stands on a terminal that understands just the two sequences used here."""
    screen: list[str] = [""]
    for part in text.replace("\x1b[J", "\x1b[J\0").split("\0"):
        body, clears = part.removesuffix("\x1b[J"), part.endswith("\x1b[J")
        body, _, up = body.rpartition("\x1b[") if clears else (body, "", "")
        for index, piece in enumerate(body.split("\n")):
            if index:
                screen.append("")
            screen[-1] += piece
        if clears:
            screen = [*screen[: len(screen) - 1 - int(up.removesuffix("F"))], ""]
    return screen[:-1]


def failover(board: LeadershipBoard) -> Failover:
    return Failover(FaultKind.HOLDER_KILLED, 12.34, "a", both_roles=True, token=board.token)


async def test_on_a_terminal_one_table_is_kept_up_to_date(tmp_path: Path) -> None:
    out = Terminal()
    view, board = TerminalView(out), LeadershipBoard(leader="b", token=8)
    nodes = DemoNodes(tmp_path, ttl=1.0, on_line=lambda _name, _message: None)
    view.started(board)
    view.update(board, nodes)
    view.update(board, nodes)
    view.failed_over(1, failover(board), board)
    lines = shown(out.getvalue())
    assert [line.split() for line in lines[-3:]] == [["a", "dead"], ["b", "dead"], ["c", "dead"]]
    assert sum("dead" in line for line in lines) == 3, "one table, not one per change"
    assert "SIGKILL of the leader (a, which led both)" in lines[-5]
    assert "12.3 ms" in lines[-5]
    view.ended()
    assert not any("dead" in line for line in shown(out.getvalue()))
    await nodes.end()


async def test_elsewhere_it_prints_plain_lines(tmp_path: Path) -> None:
    out = io.StringIO()
    view, board = TerminalView(out), LeadershipBoard(leader="b", token=8)
    nodes = DemoNodes(tmp_path, ttl=1.0, on_line=lambda _name, _message: None)
    view.started(board)
    view.update(board, nodes)
    view.failed_over(1, failover(board), board)
    view.ended()
    assert "\x1b" not in out.getvalue()
    assert out.getvalue().endswith("b leads with token 8\n")
    await nodes.end()


def test_every_fault_has_a_title_and_is_documented() -> None:
    page = (Path(__file__).parent.parent.parent / "docs" / "reference" / "cli.md").read_text()
    assert set(TITLES) == {kind.value for kind in FaultKind}
    assert [kind for kind in SHOWN if f"`{kind}`" not in page] == []
