"""The helper's decisions, in this process."""

import asyncio
import os
from unittest import mock

import pytest

from incumbent.errors import EngineUnavailable, NotAllowed, ProtocolViolation
from incumbent.guardian.session_ender import (
    CommandReader,
    ReplyWriter,
    SessionEnder,
    _until_quit_or_death,
    end_session,
)
from incumbent.guardian.wire import COMMAND_CODEC, Command, GuardianHello, Quit, WatchSession
from incumbent.system.helper_link import PipeEnd
from incumbent.system.process_watch import PidfdWatch
from tests.sim.loop import simulate


class Pipes:
    """What the helper hears commands and the kernel's word from."""

    def __init__(self) -> None:
        self.command_out, self.command_in = os.pipe()
        self.death_out, self.death_in = os.pipe()  # becomes readable as a pidfd does
        self.reply_out, self.reply_in = os.pipe()

    def write(self, command: Command) -> None:
        os.write(self.command_in, COMMAND_CODEC.encode(command))

    def die(self) -> None:
        os.write(self.death_in, b"x")

    async def started(self) -> asyncio.Task[bool]:
        sessions = SessionEnder(ReplyWriter(PipeEnd(self.reply_in)), 1.0)
        task = asyncio.create_task(
            _until_quit_or_death(
                CommandReader(PipeEnd(self.command_out)), sessions, PidfdWatch(self.death_out)
            )
        )
        await asyncio.sleep(0)
        return task

    def close(self) -> None:
        for fd in (self.command_out, self.command_in, self.death_in, self.reply_out, self.reply_in):
            os.close(fd)


async def test_a_quit_that_was_said_before_the_death_counts() -> None:
    """Even when the kernel's word is seen first."""
    pipes = Pipes()
    task = await pipes.started()
    pipes.die()
    pipes.write(Quit())
    assert await task is True
    pipes.close()


async def test_a_death_is_a_death() -> None:
    pipes = Pipes()
    task = await pipes.started()
    pipes.die()
    assert await task is False
    pipes.close()


async def test_a_second_hello_is_refused() -> None:
    """P77: the helper cannot be made to watch another process."""
    pipes = Pipes()
    task = await pipes.started()
    pipes.write(GuardianHello(1, 1, 1.0))
    with pytest.raises(ProtocolViolation):
        await task
    pipes.close()


@pytest.mark.parametrize(("login_s", "ended_s"), [(0.1, 1.0), (1.5, 1.5)])
def test_a_login_runs_during_the_release_delay_and_is_not_repeated(login_s, ended_s):
    class SlowEnder:
        is_connected = False

        async def prepare(self, _):
            await asyncio.sleep(0 if self.is_connected else login_s)
            self.is_connected = True

        async def end(self, ref):
            await self.prepare(ref)

    async def story(_):
        began_s = asyncio.get_running_loop().time()
        assert await end_session(SlowEnder(), b"ref", 1.0, 6.0) == ""
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(ended_s, abs=0.01)

    simulate(story)


@pytest.mark.parametrize(
    ("error", "trials"), [(NotAllowed("wrong password"), 1), (EngineUnavailable("down"), 3)]
)
async def test_a_rejected_login_is_not_tried_again_for_later_sessions(error, trials, monkeypatch):
    one = mock.AsyncMock(**{"prepare.side_effect": error})
    monkeypatch.setattr("incumbent.guardian.session_ender.ender", lambda _: one)
    helper = SessionEnder(mock.Mock(), 1.0)
    for number in range(3):
        ref = b"%d" % number
        helper.handle([WatchSession(id=number, scheme="mysql", ref=ref, release_delay_s=0.0)])
        await helper._watched[ref].preparing
    assert one.prepare.await_count == trials
    assert await helper.end_all()
    assert one.end.await_count == 3
