"""PURE. Decides when a candidate that does not want to wait, such as `try_hold(0)`, gives up.

It has to join the queue to learn that another member is in front, and it stays there until its request to leave
arrives. If it gave up behind any member, such candidates could keep turning each other away from a free lock. So:

1. A candidate that is not first sets `gives_up` in its member, and only then reads the queue.
2. It gives up if a member in front has not set the flag. Otherwise it waits until they have left or cleared it.
   A member that is about to yield, because it is drained or not eligible, counts as having set it.
3. It clears the flag before it leads, so nobody waits for a leader.

A member without the flag leads, waits, or has yet to do step 1. In the last case it will itself give up only behind
a member without the flag, so the foremost of them stays. Candidates wait only for members in front, which rules out
a deadlock. One that is first when it joins sets no flag, and neither do earlier releases or other libraries.
"""

from collections.abc import Iterable

from incumbent.engines.api import Entry
from incumbent.leadership.state.control import NOTHING_SAID, Control
from incumbent.leadership.state.member_value import read_member
from incumbent.leadership.state.queue import QueueEntry, obstacle


def is_taken(members: Iterable[Entry], control: Control = NOTHING_SAID) -> bool:
    """Return whether one of these members appears to be alive, and is neither giving up nor about to yield."""
    return any(member.expires_in is None and not _gives_up(member, control) for member in members)


def _gives_up(member: Entry, control: Control) -> bool:
    one = QueueEntry(member.id, member.order, *read_member(member))
    # Nobody yields during a pause, or while its work is still stopping.
    yields = obstacle(one, control) is not None and control.paused is None and not one.ended
    return yields or (one.info is not None and one.info.gives_up)
