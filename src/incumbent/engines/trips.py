"""`Engine.stand`, and the cell of a claim, in several round trips: for engines that cannot do them in one."""

from dataclasses import replace

from incumbent.engines.api import Claimed, Engine, Member, Session, Waiting
from incumbent.errors import (
    EngineUnavailable,
    IncarnationChanged,
    MemberGone,
    OutcomeUnknown,
    Overloaded,
    SessionGone,
)


async def join_and_claim(
    engine: Engine, session: Session, group: str, request_id: str, value: bytes, cell: str | None
) -> tuple[Member, Claimed | Waiting]:
    """`Engine.stand`."""
    return await claim_joined(engine, await engine.join(session, group, request_id, value), cell)


async def claim_joined(engine: Engine, member: Member, cell: str | None) -> tuple[Member, Claimed | Waiting]:
    """The second half of `stand`, for an engine whose join did not tell whether the member is first."""
    try:
        return member, await engine.claim(member, cell)
    except (EngineUnavailable, Overloaded) as error:
        raise OutcomeUnknown("joined the group, but then the connection to the engine was lost") from error
    except MemberGone, SessionGone, IncarnationChanged, OutcomeUnknown:
        raise
    except Exception:
        await engine.leave(member)  # no caller knows of this member
        raise


async def with_cell(engine: Engine, answer: Claimed | Waiting, cell: str | None) -> Claimed | Waiting:
    """Add the cell to a claim's answer. It is read after the claim."""
    if cell is None or not isinstance(answer, Claimed):
        return answer
    return replace(answer, cell=await engine.read_cell(answer.member.group, cell))
