"""The loop that the built-in enders share: what it retries, what it reports, and when it reconnects."""

import pytest

from incumbent.engines.api import Ref
from incumbent.engines.base_ender import BaseEnder
from incumbent.errors import EngineUnavailable, NotAllowed, OutcomeUnknown, Overloaded


class ScriptedEnder(BaseEnder[bytes, bytes]):
    """A reference's first byte is its server."""

    retry_pause_s = 0

    def __init__(self, *outcomes: bool | Exception) -> None:
        super().__init__()
        self.outcomes = list(outcomes)
        self.events: list[tuple[str, bytes]] = []

    def _parse(self, ref: Ref) -> bytes:
        return ref

    def _server_of(self, reference: bytes) -> object:
        return reference[:1]

    def _open(self, reference: bytes) -> bytes:
        self.events.append(("open", reference[:1]))
        return reference[:1]

    async def _warm_up(self, client: bytes, reference: bytes) -> None:
        self.events.append(("warm up", client))

    async def _end_once(self, client: bytes, reference: bytes) -> bool:
        if isinstance(outcome := self.outcomes.pop(0), Exception):
            raise outcome
        return outcome

    async def _close(self, client: bytes) -> None:
        self.events.append(("close", client))


@pytest.mark.parametrize(
    ("outcomes", "ended"),
    [
        ([True], True),
        ([EngineUnavailable("down"), Overloaded("busy"), False], False),
        ([OutcomeUnknown("lost"), EngineUnavailable("down"), False], True),
    ],
)
async def test_end_retries_and_remembers_a_lost_answer(outcomes, ended) -> None:
    ender = ScriptedEnder(*outcomes)
    assert await ender.end(Ref(b"a1")) is ended
    assert ender.outcomes == []


async def test_other_errors_are_raised() -> None:
    with pytest.raises(NotAllowed):
        await ScriptedEnder(NotAllowed("no"), True).end(Ref(b"a1"))


async def test_the_client_is_kept_until_the_server_changes() -> None:
    ender = ScriptedEnder(True, True)
    await ender.prepare(Ref(b"a1"))
    await ender.end(Ref(b"a2"))
    await ender.end(Ref(b"b1"))
    await ender.close()
    await ender.close()
    assert ender.events == [
        ("open", b"a"),
        ("warm up", b"a"),
        ("close", b"a"),
        ("open", b"b"),
        ("close", b"b"),
    ]
