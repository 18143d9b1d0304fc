"""Removes the members of other processes, on behalf of an operator.

A waiter can become the holder between a read and its removal. So it is first barred in the control cell, and only
then is the queue read. If it still waits, each successful claim of it comes later and returns the bar.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from incumbent.leadership.core.context import CoreContext
from incumbent.leadership.core.release import OtherMember, ReleaseReason, release
from incumbent.leadership.state.cells import change_control
from incumbent.leadership.state.control import Control
from incumbent.leadership.state.queue import QueueEntry, possible_holder, queue_of

BARS_MAX: Final = 128
"""The most recent bars are kept. Each is needed until the removal of its member has arrived."""
BATCH_MAX: Final = 8
"""Members that are barred with one write."""


async def remove_waiters(
    context: CoreContext, election: str, members: Sequence[QueueEntry], *, also_first: bool = False
) -> QueueEntry | None:
    """Remove those of `members` that never led. Returns the one that was spared because it is first, if any.

    With `also_first`, a first member is removed too if it reports that it doesn't lead.
    """
    engine, spared = context.engine, None
    for start in range(0, len(members), BATCH_MAX):
        bars = [(one.id, one.order) for one in members[start : start + BATCH_MAX]]
        await change_control(engine, election, context.environment.rng, partial(_with_bars, bars))
        queue = queue_of(await engine.roster(election))
        for one in (one for one in queue if (one.id, one.order) in bars):
            if one is (possible_holder(queue) if also_first else queue[0]):
                spared = one
            else:
                await release(engine, OtherMember(election, one.id, one.order), ReleaseReason.NEVER_LED)
    return spared


async def remove_by_force(context: CoreContext, election: str, one: QueueEntry) -> bool:
    """Return False if the member was gone already."""
    return bool(await release(context.engine, OtherMember(election, one.id, one.order), ReleaseReason.FORCED))


def _with_bars(bars: list[tuple[str, int]], control: Control) -> Control:
    earlier = (bar for bar in control.evicted if bar not in bars)
    return replace(control, evicted=(*earlier, *bars)[-BARS_MAX:])
