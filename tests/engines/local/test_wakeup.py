"""Wake-ups between processes: they say which groups changed, and may be lost, forged or for others."""

import asyncio
import secrets
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines.api import CellWrite
from incumbent.engines.local.engine import LocalEngine
from incumbent.engines.local.store import GroupPeek, LocalStore
from incumbent.engines.local.wakeups import GROUPS_MAX, WakeupSender, WakeupSocket, mark_of
from tests.closing import CloseLater


@pytest.fixture
def boxes(tmp_path: Path) -> Iterator[tuple[WakeupSender, WakeupSocket]]:
    sender = WakeupSender(tmp_path / "wake")
    wakeup_socket = sender.bind()
    yield sender, wakeup_socket
    wakeup_socket.close()
    sender.close()


def test_a_poke_names_the_groups_and_the_revision(boxes: tuple[WakeupSender, WakeupSocket]) -> None:
    sender, wakeup_socket = boxes
    sender.wake_all(7, {"a", "b"})
    sender.wake_all(9, {"b"})
    assert wakeup_socket.drain() == {mark_of("a"): 7, mark_of("b"): 9}
    assert wakeup_socket.drain() == {}


def test_more_groups_than_fit_are_not_named(boxes: tuple[WakeupSender, WakeupSocket]) -> None:
    sender, wakeup_socket = boxes
    sender.wake_all(7, [f"g{n}" for n in range(2 * GROUPS_MAX)])
    assert len(wakeup_socket.drain()) == GROUPS_MAX


@pytest.mark.parametrize("forged", [b"", b"\1", b"1234567", b"123456789"])
@pytest.mark.linux
def test_what_nobody_of_us_sent_says_nothing(
    boxes: tuple[WakeupSender, WakeupSocket], tmp_path: Path, forged: bytes
) -> None:
    _, wakeup_socket = boxes
    (path,) = (tmp_path / "wake").iterdir()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as stranger:
        stranger.sendto(forged, str(path))
    assert wakeup_socket.drain() == {}


async def test_who_is_told_of_its_group_is_woken_without_a_look(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    """A change of another group causes no look either."""
    one, two = close_later(await LocalEngine.open(tmp_path)), close_later(await LocalEngine.open(tmp_path))
    session = await one.open_session(30.0, secrets.token_hex(16))
    member = await one.join(session, "g", "r", b"")
    looks: list[str] = []
    peek = LocalStore.peek

    def counted(store: LocalStore, group: str) -> GroupPeek:
        looks.append(group)
        return peek(store, group)

    monkeypatch.setattr(LocalStore, "peek", counted)
    watch = two.watch("g", (await two.roster("g")).cursor)
    waiting = asyncio.ensure_future(anext(watch))
    while not looks:
        await asyncio.sleep(0.001)
    await one.write_cells("other", [CellWrite("c", b"", None)], None)
    await two.roster("g")
    assert not waiting.done()
    await one.leave(member)
    await asyncio.wait_for(waiting, 5)
    assert looks == ["g"]
    again = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0.05)
    assert not again.done()  # once for each change
    await one.join(session, "g", "r", b"")
    await asyncio.wait_for(again, 5)
    await watch.aclose()
    await one.close()
    await two.close()
