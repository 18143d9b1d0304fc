"""Candidates with leases in the fast mode, and the predicates for leases and leadership.

A candidate creates a lease and a key under it, and renews the lease. It leads when a linearizable read shows its key first.
It counts the time of its lease from BEFORE it sent the last confirmed request, on its own clock. Since these candidates keep
all rules, an overlap is a fault of the cluster.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from incumbent.errors import invariant
from incumbent.ids import LeaseId, RequestId, Revision
from incumbent.kv.api import (
    NO_LEASE,
    Change,
    KvResultCode,
    LeaseGrant,
    LeaseRevoke,
    PutKey,
    Range,
    prefix_end,
)
from incumbent.node.api import RequestDone, RequestRefused, RequestResult
from incumbent.node.node import Node
from incumbent.sim.kernel import START_NS, Kernel

GROUP: Final = b"group/"
GROUP_END: Final = prefix_end(GROUP)
RATE_BOUND_PPM: Final = 1_000
"""The rate of a clock differs from real time by at most this."""
MILLION: Final = 1_000_000
SILENT: Final = 0.04
"""The share of renewals after which a candidate disappears."""
RESIGNS: Final = 0.04

Ask = Callable[[Callable[[RequestId], Callable[[Node, int], None]], Callable[[RequestResult], None]], None]
"""How a client sends a request. The first argument makes the request for a given id. The second one gets the result."""


class LeasePredicates:
    """Two candidates never lead at the same time, tokens only rise, and no lease ends while its holder relies on it."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.token = Revision(0)  # the highest token of a leader
        self.leaderships = 0
        self.lawful = True
        """Whether all clocks keep to RATE_BOUND_PPM. If not, only the token protects."""
        self._ended: set[bytes] = set()  # keys of members that a machine has deleted
        # the last leader, and until when it relies on its lease, in real time
        self._holder: tuple[bytes, int] | None = None

    def believes(self, member: bytes, token: Revision, until_ns: int) -> None:
        """The candidate leads from now until `until_ns` (real time)."""
        invariant(
            member not in self._ended or not self.lawful,
            "renew_confirm: a renewal was acknowledged for a lease that had ended",
            member=member,
        )
        if self._holder is not None and self._holder[0] == member:
            self._holder = (member, max(until_ns, self._holder[1]))
            return
        invariant(
            token > self.token,
            "token_monotone: a later leader has no higher token",
            token=token,
            last=self.token,
        )
        if self._holder is not None and self.lawful:
            invariant(
                self._holder[1] <= self._kernel.now_ns,
                "holder_belief: two candidates lead at the same time",
                first=self._holder,
                second=member,
                now_ns=self._kernel.now_ns,
            )
        self.token, self._holder = token, (member, until_ns)
        self.leaderships += 1

    def gives_up(self, member: bytes) -> None:
        """The candidate stops leading before its time is up."""
        if self._holder is not None and self._holder[0] == member:
            self._holder = (member, self._kernel.now_ns)

    def applied(self, changes: Sequence[Change]) -> None:
        """A machine applied these changes. The first that deletes a member's key ends its leadership."""
        for change in changes:
            if change.value is None and change.key not in self._ended and change.key.startswith(GROUP):
                self._ended.add(change.key)
                if self._holder is not None and self._holder[0] == change.key and self.lawful:
                    invariant(
                        self._holder[1] <= self._kernel.now_ns,
                        "lease_bound: a lease ended while its holder relied on it",
                        holder=self._holder,
                        now_ns=self._kernel.now_ns,
                    )


class LeaseCandidate:
    """Client processes one after another, on a host whose clock drifts."""

    def __init__(
        self, number: int, kernel: Kernel, ask: Ask, judge: LeasePredicates, ttl_ns: int, drift_ppm: int
    ) -> None:
        self._number = number
        self._kernel = kernel
        self._ask = ask
        self._judge = judge
        self._chance = kernel.stream(f"candidate {number}").random
        self._ttl_ns = ttl_ns
        self._drift_ppm = drift_ppm
        # The part of the TTL that the holder may use, whatever the two clocks do within their limit.
        self._believed_ns = ttl_ns * (MILLION - RATE_BOUND_PPM) // (MILLION + RATE_BOUND_PPM)
        self._life = 0
        self._lease = NO_LEASE
        self._member = b""
        self._until_ns = 0  # on its own clock
        self._token = Revision(0)  # 0 unless it leads
        self.over = False
        self._begin(self._life)

    def _now_ns(self) -> int:
        now_ns = self._kernel.now_ns
        return now_ns + (now_ns - START_NS) * self._drift_ppm // MILLION

    def _later(self, delay_ns: int, call: Callable[[int], None]) -> None:
        self._kernel.after(int(delay_ns), call, self._life)

    def _send(
        self,
        request: Callable[[RequestId], Callable[[Node, int], None]],
        then: Callable[[int, int, RequestResult], None],
    ) -> None:
        self._ask(request, partial(then, self._life, self._now_ns()))

    def _begin(self, life: int) -> None:
        """A new process, with a new lease and a new key."""
        if life != self._life or self.over:
            return
        self._life += 1
        self._token = Revision(0)
        self._lease = LeaseId(self._number << 32 | self._life)
        self._member = GROUP + b"%d-%d" % (self._number, self._life)
        grant = LeaseGrant(self._lease, self._ttl_ns)
        self._send(lambda request: lambda node, now_ns: node.submit(request, grant, now_ns), self._granted)
        self._later(self._ttl_ns * 3, self._begin_if_idle)

    def _begin_if_idle(self, life: int) -> None:
        if life == self._life and self._until_ns < self._now_ns():
            self._begin(life)

    def _granted(self, life: int, sent_ns: int, outcome: RequestResult) -> None:
        if (
            life != self._life
            or not isinstance(outcome, RequestDone)
            or outcome.result.code is not KvResultCode.OK
        ):
            self._try_again(life, outcome, self._begin)
            return
        self._until_ns = sent_ns + self._believed_ns
        self._later(self._ttl_ns // 3, self._renew)
        self._join(life)

    def _join(self, life: int) -> None:
        if life == self._life:
            put = PutKey(self._member, b"", self._lease)
            self._send(lambda request: lambda node, now_ns: node.submit(request, put, now_ns), self._joined)

    def _joined(self, life: int, _: int, outcome: RequestResult) -> None:
        if life == self._life and isinstance(outcome, RequestDone) and outcome.result.code is KvResultCode.OK:
            self._claim(life)
        else:
            self._try_again(life, outcome, self._join)

    def _try_again(self, life: int, outcome: RequestResult, call: Callable[[int], None]) -> None:
        """After a refusal nothing was done, so try again."""
        if life == self._life and isinstance(outcome, RequestRefused):
            self._later(self._ttl_ns // 20, call)

    def _renew(self, life: int) -> None:
        if life != self._life:
            return
        if self._now_ns() >= self._until_ns:
            self._judge.gives_up(self._member)
            self._begin(life)
            return
        fate = self._chance()
        if fate < SILENT:
            self._later(2 * self._ttl_ns, self._begin)
            return
        if fate < SILENT + RESIGNS:
            self._resign()
            return
        lease = self._lease
        self._send(lambda request: lambda node, now_ns: node.renew(request, lease, now_ns), self._renewed)
        self._later(self._ttl_ns // 3, self._renew)

    def _resign(self) -> None:
        self._judge.gives_up(self._member)
        revoke = LeaseRevoke(self._lease)
        self._life += 1
        self._send(lambda request: lambda node, now_ns: node.submit(request, revoke, now_ns), lambda *_: None)
        self._later(self._ttl_ns // 4, self._begin)

    def _renewed(self, life: int, sent_ns: int, outcome: RequestResult) -> None:
        if life != self._life or not isinstance(outcome, RequestDone):
            return
        if outcome.result.code is not KvResultCode.OK:
            self._judge.gives_up(self._member)
            self._begin(life)
        # a renewal that is confirmed after the deadline does not restore leadership
        elif self._now_ns() < self._until_ns:
            self._until_ns = max(self._until_ns, sent_ns + self._believed_ns)
            if self._token:
                self._judge.believes(self._member, self._token, self._real_until_ns())

    def _claim(self, life: int) -> None:
        """Lead if a linearizable read shows the own key first. The read is refused while the lease is expiring."""
        if life != self._life or self._token or self.over:
            return
        lease = self._lease
        query = Range(GROUP, GROUP_END)
        self._send(
            lambda request: lambda node, now_ns: node.read(request, query, now_ns, lease=lease), self._claimed
        )
        self._later(self._ttl_ns // 5, self._claim)

    def _claimed(self, life: int, _: int, outcome: RequestResult) -> None:
        if life != self._life or self._token or not isinstance(outcome, RequestDone):
            return
        members = outcome.result.results[0].kvs
        first = min(members, key=lambda member: member.create_revision, default=None)
        if first is not None and first.key == self._member and self._now_ns() < self._until_ns:
            self._token = first.create_revision
            self._judge.believes(self._member, self._token, self._real_until_ns())

    def _real_until_ns(self) -> int:
        """The real time at which this host's clock shows the end of the lease."""
        left_ns = self._until_ns - self._now_ns()
        return self._kernel.now_ns + left_ns * MILLION // (MILLION + self._drift_ppm)
