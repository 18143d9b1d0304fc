"""The guarded process's side, in this process."""

import asyncio
import logging
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent.errors import InvalidInput, Overloaded, Unsupported
from incumbent.guardian import helper as helper_module
from incumbent.guardian import supervisor
from incumbent.guardian.supervisor import Guardian
from tests.closing import CloseLater
from tests.guardian.harness import Order, install_recorder, is_guardian, wait_until
from tests.system.test_syscalls import remove_pidfd

pytestmark = pytest.mark.slow


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    site = install_recorder(tmp_path / "site")
    monkeypatch.syspath_prepend(str(site))
    return site


@pytest.mark.linux
async def test_without_pidfd_the_ttl_alone_protects(monkeypatch: pytest.MonkeyPatch) -> None:
    remove_pidfd(monkeypatch)
    with pytest.raises(Unsupported, match="TTL"):
        await Guardian.start()


@pytest.mark.parametrize("executable", ["", "/nowhere/python"])
async def test_without_a_python_the_ttl_alone_protects(
    executable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "executable", executable)
    monkeypatch.setattr(sys, "prefix", "/nowhere")
    monkeypatch.setattr(sys, "base_prefix", "/nowhere")
    with pytest.raises(Unsupported, match="TTL"):
        await Guardian.start()


async def test_a_helper_that_dies_at_once_is_told(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    broken = tmp_path / "python"
    broken.write_text("#!/bin/sh\nexit 3\n")
    broken.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(broken))
    with pytest.raises(Unsupported, match="ended during its start"):
        await Guardian.start()


async def test_a_helper_that_says_nothing_is_killed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    spawn, started = helper_module.spawn_module, []

    def spawn_and_record(*arguments, **options):
        started.append(spawn(*arguments, **options))
        return started[-1]

    monkeypatch.setattr(helper_module, "spawn_module", spawn_and_record)
    silent = tmp_path / "python"
    silent.write_text("#!/bin/sh\nexec sleep 60\n")
    silent.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(silent))
    monkeypatch.setattr(helper_module, "START_TIMEOUT_S", 0.3)
    with pytest.raises(Unsupported, match="did not answer"):
        await Guardian.start()
    (process,) = started
    assert not Path(f"/proc/{process.pid}").exists()


@pytest.mark.parametrize("bound", [0.0, -1.0, float("nan"), float("inf")])
async def test_a_bound_that_is_none_is_refused(bound: float) -> None:
    with pytest.raises(InvalidInput):
        await Guardian.start(end_timeout=bound)


async def test_bad_arguments_are_refused(site: Path, tmp_path: Path, close_later: CloseLater) -> None:
    guardian = close_later(await Guardian.start())
    with pytest.raises(InvalidInput):
        await guardian.watch("recorder", b"", 0.0)
    with pytest.raises(InvalidInput):
        await guardian.watch("recorder", b"x" * 5000, 0.0)
    with pytest.raises(InvalidInput):
        await guardian.watch("recorder", b"x", -1.0)
    with pytest.raises(InvalidInput):
        await guardian.watch("no-such-engine", b"x", 0.0)
    assert not guardian._watches
    await guardian.close()


async def test_sessions_are_bounded(
    site: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    monkeypatch.setattr(supervisor, "SESSIONS_MAX", 2)
    guardian = close_later(await Guardian.start())
    orders = [Order(tmp_path / f"{n}") for n in range(3)]
    for order in (*orders[:2], *orders[:2]):  # repeating an order changes nothing
        await guardian.watch("recorder", order.ref, 0.0)
    with pytest.raises(Overloaded):
        await guardian.watch("recorder", orders[2].ref, 0.0)
    await guardian.forget(orders[0].ref)
    await guardian.watch("recorder", orders[2].ref, 0.0)
    await guardian.close()


async def test_after_close_nothing_is_guarded(tmp_path: Path, close_later: CloseLater) -> None:
    guardian = close_later(await Guardian.start())
    pid = guardian.helper_pid
    assert pid is not None
    await guardian.close()
    await guardian.close()
    assert not is_guardian(pid)
    assert guardian.helper_pid is None
    await guardian.forget(b"x")
    with pytest.raises(Unsupported):
        await guardian.watch("local", b"x", 0.0)


async def test_a_stopped_helper_is_killed_on_close(
    monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    monkeypatch.setattr(helper_module, "QUIT_TIMEOUT_S", 0.2)
    guardian = close_later(await Guardian.start())
    pid = guardian.helper_pid
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    await guardian.close()
    assert not is_guardian(pid)


async def test_helpers_that_die_young_are_given_up(
    site: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    close_later: CloseLater,
) -> None:
    """A lost helper is noticed, replaced a limited number of times, and logged. Callers that wait get an error."""
    monkeypatch.setattr(supervisor, "RESTARTS_MAX", 2)
    monkeypatch.setattr(supervisor, "RESTART_PAUSE_MIN_S", 0.01)
    guardian = close_later(await Guardian.start())
    seen = set[int]()
    async with asyncio.timeout(20):
        while guardian._given_up_s is None:
            pid = guardian.helper_pid
            if pid is not None and pid not in seen:
                seen.add(pid)
                os.kill(pid, signal.SIGKILL)
            await asyncio.sleep(0.01)
    assert len(seen) == 3
    assert guardian.helper_pid is None
    levels = [record.levelno for record in caplog.records]
    assert levels == [logging.WARNING, logging.WARNING, logging.ERROR]
    assert "TTL" in caplog.text
    with pytest.raises(Unsupported, match="TTL"):
        await guardian.watch("recorder", Order(tmp_path / "late").ref, 0.0)
    await guardian.close()


@pytest.mark.parametrize("failures", [1, supervisor.RESTARTS_MAX + 1])
async def test_a_guardian_that_failed_to_start_is_tried_again(
    site, tmp_path, monkeypatch, close_later, caplog, failures
):
    """After too many failures, only a later session causes another attempt."""
    spawn, attempts = helper_module.spawn_module, []

    def fail_at_first(*arguments, **options):
        attempts.append(arguments)
        if len(attempts) <= failures:
            raise OSError("no memory")
        return spawn(*arguments, **options)

    monkeypatch.setattr(helper_module, "spawn_module", fail_at_first)
    monkeypatch.setattr(helper_module.siblings, "surroundings", bytes)
    monkeypatch.setattr(supervisor, "RESTART_PAUSE_MIN_S", 0.001)
    guardian = close_later(Guardian())
    guardian.tell("recorder", Order(tmp_path / "first").ref, 0.0)
    if failures > 1:
        await asyncio.wait([guardian._keeper])
        assert len(attempts) == failures
        monkeypatch.setattr(supervisor, "LIVED_S", 0)
    await guardian.watch("recorder", Order(tmp_path / "second").ref, 0.0)
    assert is_guardian(guardian.helper_pid)
    assert len(guardian._watches) == 2
    assert caplog.text.count("no memory") == 1


async def test_a_guardian_with_sessions_left_stays_for_a_limited_time(site, tmp_path, monkeypatch):
    monkeypatch.setattr(helper_module.siblings, "surroundings", bytes)
    guardian = await Guardian.start()
    await guardian.watch("recorder", Order(tmp_path / "left").ref, 0.0)
    pid = guardian.helper_pid
    await guardian.close(linger_s=2)
    await asyncio.sleep(0.2)
    assert is_guardian(pid)
    wait_until(lambda: not is_guardian(pid), "the guardian's exit")


async def test_a_helper_that_lived_long_starts_the_count_anew(
    monkeypatch: pytest.MonkeyPatch,
    close_later: CloseLater,
) -> None:
    monkeypatch.setattr(supervisor, "RESTARTS_MAX", 1)
    monkeypatch.setattr(supervisor, "RESTART_PAUSE_MIN_S", 0.01)
    monkeypatch.setattr(supervisor, "LIVED_S", 0.0)
    guardian = close_later(await Guardian.start())
    seen = set[int]()
    async with asyncio.timeout(20):
        while len(seen) < 3:
            pid = guardian.helper_pid
            if pid is not None and pid not in seen:
                seen.add(pid)
                os.kill(pid, signal.SIGKILL)
            await asyncio.sleep(0.01)
        while guardian.helper_pid in (None, *seen):
            await asyncio.sleep(0.01)
    await guardian.close()


async def test_who_waits_for_an_answer_gets_the_next_helpers(
    site: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    monkeypatch.setattr(supervisor, "RESTART_PAUSE_MIN_S", 0.01)
    guardian = close_later(await Guardian.start())
    pid = guardian.helper_pid
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    watching = asyncio.create_task(guardian.watch("recorder", Order(tmp_path / "session").ref, 0.0))
    await asyncio.sleep(0.05)
    assert not watching.done()
    os.kill(pid, signal.SIGKILL)
    await watching
    assert guardian.helper_pid not in (None, pid)
    await guardian.close()


async def test_a_helper_that_never_answers_leaves_it_unknown(
    site: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    from incumbent.errors import OutcomeUnknown

    monkeypatch.setattr(supervisor, "ANSWER_TIMEOUT_S", 0.1)
    monkeypatch.setattr(helper_module, "QUIT_TIMEOUT_S", 0.1)
    guardian = close_later(await Guardian.start())
    assert guardian.helper_pid is not None
    os.kill(guardian.helper_pid, signal.SIGSTOP)
    with pytest.raises(OutcomeUnknown):
        await guardian.watch("recorder", Order(tmp_path / "session").ref, 0.0)
    await guardian.close()


def test_the_guarded_process_can_be_a_script(tmp_path: Path) -> None:
    """The helper starts with -P and no working directory of ours: a module beside the script is not its business."""
    (tmp_path / "asyncio.py").write_text("raise SystemExit('shadowed')\n")
    script = (
        "import sys; sys.path.remove(''); import asyncio; from incumbent.guardian.supervisor import Guardian\n"
        "async def main():\n    guardian = await Guardian.start()\n    await guardian.close()\nasyncio.run(main())\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", script], cwd=tmp_path, capture_output=True, timeout=20, check=False
    )
    assert done.returncode == 0, done.stderr
