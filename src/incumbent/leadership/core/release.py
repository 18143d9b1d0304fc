"""The only functions that remove a member or end a session, which lets the next holder begin."""

from collections.abc import Awaitable, Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple, cast

from incumbent.engines.api import Engine, Member, Ref, RetainingEngine, Session, SkippingEngine
from incumbent.errors import invariant
from incumbent.leadership.core.workers import Workers


class ReleaseReason(Enum):
    NO_WORKERS = auto()  # its work has ended, and no more can start
    NEVER_LED = auto()  # it has not begun a term, and never will
    ABSENT = auto()  # the engine removes it only if it has never had a successful claim
    GUARDS_NOTHING = auto()  # it only waits for a semaphore's slot
    PROVEN_DEAD = auto()  # the kernel has confirmed that its process is dead
    FORCED = auto()  # `evict --force` or `max_hold`: the user accepts two holders


class OtherMember(NamedTuple):
    """A member of another process."""

    group: str
    id: str
    order: int


def release(
    engine: Engine,
    target: Member | OtherMember | Ref,
    reason: ReleaseReason,
    workers: Collection[Workers] = (),
) -> Awaitable[bool | None]:
    """Send one request. `workers` are those of this process's terms on the target. The result is False if it was gone."""
    for each in workers:
        invariant(each.has_ended or reason is ReleaseReason.FORCED, "work stops before its release")
    if isinstance(target, Member):
        return engine.leave(target)
    if isinstance(target, OtherMember) and reason is ReleaseReason.ABSENT:
        return cast("SkippingEngine", engine).skip(*target)
    return engine.remove(*target) if isinstance(target, OtherMember) else engine.end_session(target)


def release_others(
    engine: RetainingEngine, session: Session, workers: Mapping[Workers, str]
) -> Awaitable[None]:
    """Remove every member that has no unreleased work. The session must be over, so that none of them begins a term."""
    return engine.leave_others(session, frozenset(workers.values()))
