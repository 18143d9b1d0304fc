"""One member of this process in an election's queue: it joins, claims, may begin one term, and leaves.

The caller chooses when to try each step. This class decides whether it is allowed.
"""

import asyncio
from functools import partial
from typing import Final

from incumbent.engines.api import Claimed, Member, SucceedingEngine, Waiting
from incumbent.engines.inputs import LimitExceeded
from incumbent.errors import IncumbentError, InvalidInput, MemberGone, NotAllowed, SessionGone, Unsupported
from incumbent.leadership.core.context import CoreContext
from incumbent.leadership.core.join_request import JoinRequest
from incumbent.leadership.core.keepalive import SessionKeepalive
from incumbent.leadership.core.lease import NS_PER_S, TermLease
from incumbent.leadership.core.observers import MemberOwner
from incumbent.leadership.core.release import ReleaseReason, release
from incumbent.leadership.core.term_state import TermState
from incumbent.leadership.core.workers import Workers
from incumbent.leadership.reasons import Reason, State
from incumbent.leadership.state import control
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.support.engine_status import RetryReport
from incumbent.leadership.support.environment import CALL_S_MAX
from incumbent.leadership.support.turns import LaneTurn, Turns
from incumbent.system.backoff import Backoff

OVERRUN_S: Final = 1.0
"""How long the work has to end after `max_hold`, before its lock is released anyway."""
NO_MEMBER: Final = (SessionGone, MemberGone, InvalidInput, LimitExceeded, Unsupported)
"""After these errors there is no member to remove."""


class NoRoomForGrace(Unsupported):
    """The requested grace does not fit the TTL of this engine."""


class OwnMember:
    """Used for one attempt, on the event loop. Call `leave` at the end. See `TermLease` for `grace_ns`."""

    def __init__(
        self,
        context: CoreContext,
        keepalive: SessionKeepalive,
        owner: MemberOwner,
        turns: Turns,
        grace_ns: int | None,
    ) -> None:
        self._context, self.keepalive, self._owner, self._turns = context, keepalive, owner, turns
        self._now_ns = context.environment.clock.now_ns
        self._lease = TermLease(keepalive.lease, grace_ns=grace_ns)
        if self._lease.lasts_ns < keepalive.lease.ttl_ns // 2:
            raise NoRoomForGrace(
                "this engine confirms renewals too late to leave a grace period within the TTL; use a longer TTL"
            )
        self.workers = Workers()
        self.joined_as: Member | None = None
        self.asked_ns = 0  # when the last claim was sent
        self.queued_ns = 0  # how long claims have waited for their turns
        self._request: JoinRequest | None = None
        self._from_join: Claimed | Waiting | None = None
        self._seen_at_join = self._seen_at_claim = 0  # see `SeenTokens.is_highest`
        self._is_first = False  # according to the last claim
        self._term: TermState | None = None
        self._limit_ns: int | None = None
        self._reason: ReleaseReason | None = None
        self._removals = 0  # requests that were sent
        keepalive.attach(self)

    @property
    def state(self) -> State:
        return self._lease.state

    async def join(self, election: str, value: bytes, turn: LaneTurn) -> Member:
        """Join the queue. `turn` ends with the request, even if the caller is cancelled before."""
        self.asked_ns = turn.began_ns  # the wait for the turn does not age the claim
        self._seen_at_join = self._seen_at_claim = self._context.tokens.count
        self._request = JoinRequest(self._context, turn, self.keepalive.session, election, value)
        self._member, self._from_join = await self._request.first_response()
        self.joined_as = self._member
        self._lease.joined()
        return self._member

    def take_over(self, former: OwnMember) -> Member | None:
        """Instead of joining, take the member of an attempt that has no work left, unless its removal may still arrive."""
        is_queued = former.joined_as is not None and former._request is not None and not former._removals
        if is_queued and former.keepalive is self.keepalive and former.workers.close_if_idle():
            self._request, former._request, self._seen_at_join = former._request, None, former._seen_at_join
            self._member = self.joined_as = former._member
            self._lease.joined()
        return self.joined_as

    async def claim(self, *, changed: bool, retries: bool = True) -> Claimed | Waiting:
        """Find out whether this member is first. Raises TokenFell, and MemberGone if an operator has barred it."""
        self._is_first, context, member = False, self._context, self._member
        while True:
            self.keepalive.check()
            answer, self._from_join = (
                self._from_join or await self._send_claim(changed=changed, retries=retries),
                None,
            )
            if isinstance(answer, Waiting):
                return answer
            # If a higher token was seen while the response was in flight, it may only be late, so claim again.
            if context.tokens.is_highest(answer, at_join=self._seen_at_join, at_claim=self._seen_at_claim):
                break
        if (cell := answer.cell) is None:
            cell = await context.ask(lambda: context.engine.read_cell(member.group, CONTROL_CELL))
        if (member.id, member.revision) in control.read(cell).evicted:
            raise MemberGone("an operator is removing this member")
        self._is_first = True
        return answer

    async def _send_claim(self, *, changed: bool, retries: bool) -> Claimed | Waiting:
        engine, tokens = self._context.engine, self._context.tokens
        if changed and isinstance(engine, SucceedingEngine):
            # The engine may already know that the member in front has left, which saves a round trip. Its proof can be as
            # old as the last renewal, so the claim counts as sent then.
            self.asked_ns, self._seen_at_claim = self.keepalive.lease.renewed_ns, tokens.count
            if (known := await engine.succeed(self._member, CONTROL_CELL)) is not None:
                return known
        queued_ns = self._now_ns()
        with await self._turns.claims.turn() as turn:
            self.queued_ns += turn.began_ns - queued_ns
            self.asked_ns, self._seen_at_claim = turn.began_ns, tokens.count
            if not retries:
                async with asyncio.timeout(CALL_S_MAX):
                    return await engine.claim(self._member, CONTROL_CELL)
            return await self._context.ask(lambda: engine.claim(self._member, CONTROL_CELL), turn)

    def may_begin(self, now_ns: int) -> bool:
        """Return whether the last claim succeeded, and both it and the lease are fresh."""
        keepalive = self.keepalive
        is_fresh = keepalive.over is None and keepalive.lease.is_claim_fresh(self.asked_ns, now_ns)
        return self._is_first and is_fresh

    def begin(self, max_hold: float | None) -> TermState | None:
        """Begin the term, or return None if that is not allowed."""
        keepalive, now_ns = self.keepalive, self._now_ns()
        if not (self.may_begin(now_ns) and self.workers.add(self._owner)):
            return None
        keepalive.workers[self.workers] = self._member.group
        self._limit_ns = None if max_hold is None else now_ns + round(max_hold * NS_PER_S)
        self._lease.elected(self.asked_ns, now_ns, self._limit_ns)
        keepalive.reschedule()
        self._term = TermState(self._lease, self._context.environment.clock, self._owner.on_term_over)
        return self._term

    # --- the session's events -------------------------------------------------------------------------------------

    def on_renewed(self) -> None:
        self._owner.on_renewed(extended=self._term is not None and self._term.renewed())

    def on_overdue(self) -> None:
        self._owner.on_overdue()

    def on_session_over(self, reason: Reason) -> None:
        if self._term is not None:
            self._term.end(reason)
        self._owner.on_session_over(reason)

    def on_deadline(self) -> None:
        """This runs on the alarm's thread, so the term ends even if the event loop is blocked."""
        if self._term is not None:
            self._term.expire_if_due()

    # --- leaving --------------------------------------------------------------------------------------------------

    async def wait_for_work(self) -> ReleaseReason:
        """Wait until the member may be removed, and return why. Afterwards it has no valid term and begins none."""
        if self._reason is None:
            left_s = (
                None if self._limit_ns is None else (self._limit_ns - self._now_ns()) / NS_PER_S + OVERRUN_S
            )
            if self.workers.close_if_idle() or await self.workers.close(left_s):
                self._reason = ReleaseReason.NEVER_LED if self._term is None else ReleaseReason.NO_WORKERS
            else:
                self._reason = ReleaseReason.FORCED
            if self._term is not None and self._lease.leads:
                self._term.end(Reason.BODY_ENDED)
            self.keepalive.workers.pop(self.workers, None)
        return self._reason

    async def leave(self) -> bool:
        """Remove the member once its work has ended, and retry until that is confirmed or the session is over.

        Returns True if somebody else had removed it although its lease was valid.
        """
        reason, keepalive = self._reason or await self.wait_for_work(), self.keepalive
        if self._lease.state is State.WAITING:
            self._lease.withdrew()
        was_there = None if self._request is None else await self._remove(self._request, reason)
        self._request = None
        keepalive.detach(self)
        if self._term is not None:
            self._term.left()
        # Otherwise an earlier request, the end of the session or its expiry may have removed it after the work.
        was_gone = was_there is False and self._removals == 1
        return (
            was_gone and keepalive.over is not Reason.CLOSED and self._now_ns() < keepalive.lease.deadline_ns
        )

    async def _remove(self, request: JoinRequest, reason: ReleaseReason) -> bool | None:
        context, keepalive, backoff = self._context, self.keepalive, None

        async def send(member: Member | None) -> bool | None:
            if keepalive.over is not None:
                return None
            self._removals += 1
            return await release(context.engine, member or await request.find(), reason, (self.workers,))

        with RetryReport(context.engine_status) as attempts:
            while keepalive.over is None:
                try:
                    member = await request.member()
                    with await self._turns.releases.turn() as turn:
                        was_there = await context.ask(partial(send, member), turn)
                except NO_MEMBER:
                    break
                except NotAllowed as error:
                    # A rejected join may have created a member, and only the end of the session removes it for certain.
                    if keepalive.serves_only(self):
                        await context.sessions.give_up(keepalive)
                        break
                    try:
                        await context.ask(partial(send, None))
                    except IncumbentError:
                        context.engine_status.left_in_doubt(request.election, error)
                    break
                except Exception as error:
                    attempts.failed(
                        error, lasting_s=0.0, about=f"{request.election}: cannot leave the queue: "
                    )
                    await (backoff := backoff or Backoff(context.environment.rng)).pause()
                    request.repeat_if_failed()
                else:
                    attempts.worked()
                    return was_there
        return None
