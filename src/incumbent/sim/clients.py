"""Clients of the key-value machine in the fast mode, and checks of their answers.

Each answer is checked at once against the revisions that any client has seen. At the end `incumbent.check.linear` checks the
whole history, without using revisions.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from incumbent.errors import invariant
from incumbent.ids import LeaseId, RequestId
from incumbent.kv.api import (
    Command,
    Compare,
    Condition,
    DeleteRange,
    Is,
    KvResultCode,
    LeaseGrant,
    Once,
    PutKey,
    Query,
    Range,
    Txn,
)
from incumbent.node.api import RequestDone, RequestRefused, RequestResult
from incumbent.sim.kernel import Kernel
from incumbent.sim.leases import Ask

MS: Final = 1_000_000
KEYS: Final = 5
PATIENCE_NS: Final = 1_500 * MS
"""After this time a client stops waiting: the result is unknown."""
THINK_MAX_NS: Final = 40 * MS
SESSION_TTL_NS: Final = 3_600_000 * MS


class ClientCall(NamedTuple):
    """One operation as its client saw it. `outcome` None: no answer came."""

    client: int
    call_ns: int
    return_ns: int | None
    request: Command | Query
    outcome: RequestResult | None


class Register:
    """Checks that reads never show an older state than any client has seen before (`read_lin`)."""

    def __init__(self) -> None:
        self.acknowledged = 0
        self.reads = 0
        self.highest = 1  # the highest revision that any client has seen

    def returned(self, floor: int, outcome: RequestResult, *, wrote: bool) -> None:
        """An answer arrived. When its request was sent, `floor` was the highest revision seen."""
        if not isinstance(outcome, RequestDone):
            return
        revision = outcome.result.revision
        if wrote:
            self.acknowledged += 1
        else:
            self.reads += 1
        if revision < floor:
            invariant(
                False,
                "read_lin: an answer shows an older state than one before it",
                revision=revision,
                floor=floor,
            )
        self.highest = max(self.highest, revision)


class SimulatedClient:
    """Sends one request after another, to any voter."""

    def __init__(self, number: int, kernel: Kernel, ask: Ask, register: Register) -> None:
        self.over = False
        self._calls: list[ClientCall] = []  # finished ones
        self._open: ClientCall | None = None  # the one without an answer yet
        self._number = number
        self._kernel = kernel
        self._ask = ask
        self._register = register
        self._chance = kernel.stream(f"client {number}").random
        self._count = 0
        self._versions: dict[bytes, int] = {}  # of each key, as last read
        self._think()

    @property
    def calls(self) -> Sequence[ClientCall]:
        """All requests that were not refused, with or without an answer."""
        return [*self._calls, self._open] if self._open is not None else self._calls

    def _think(self) -> None:
        if not self.over:
            self._kernel.after(int(self._chance() * THINK_MAX_NS), self._next)

    def _next(self) -> None:
        if self.over:
            return
        self._count += 1
        request = self._choose()
        call = self._open = ClientCall(self._number, self._kernel.now_ns, None, request, None)
        then = partial(self._answered, call, self._register.highest)
        if isinstance(request, Range):
            self._ask(lambda number: lambda node, now_ns: node.read(number, request, now_ns), then)
        else:
            self._ask(lambda number: lambda node, now_ns: node.submit(number, request, now_ns), then)
        self._kernel.after(PATIENCE_NS, self._end, call)

    def _choose(self) -> PutKey | DeleteRange | Range | Txn:
        key = b"key/%d" % int(self._chance() * KEYS)
        value = b"%d-%d" % (self._number, self._count)
        kind = self._chance()
        if kind < 0.4:
            return Range(key)
        if kind < 0.75:
            return PutKey(key, value)
        if kind < 0.8:
            return DeleteRange(key)
        seen = Condition(key, Compare.VERSION, Is.EQUAL, self._versions.get(key, 0))
        return Txn((seen,), (PutKey(key, value),))

    def _answered(self, call: ClientCall, floor: int, outcome: RequestResult) -> None:
        if self._open is not call:
            return
        request = call.request
        self._register.returned(floor, outcome, wrote=not isinstance(request, Range))
        if isinstance(request, Range) and isinstance(outcome, RequestDone):
            found = outcome.result.results[0].kvs
            self._versions[request.key] = found[0].version if found else 0
        if isinstance(outcome, RequestDone):
            self._open = call._replace(return_ns=self._kernel.now_ns, outcome=outcome)
        elif isinstance(outcome, RequestRefused):
            self._open = None
        self._end(self._open)

    def _end(self, call: ClientCall | None) -> None:
        """An answer arrived, or the client stopped waiting."""
        if self._open is call:
            self._open = None
            if call is not None:
                self._calls.append(call)
            self._think()


class Retrier:
    """Repeats each command until a voter says that it is done. Each must be applied exactly once."""

    def __init__(self, number: int, kernel: Kernel, ask: Ask) -> None:
        self.over = False
        self.done = 0
        self.retried = 0
        self._kernel = kernel
        self._ask = ask
        self._chance = kernel.stream(f"retrier {number}").random
        self._session = LeaseId(1 << 48 | number)
        self._prefix = b"once/%d/" % number
        self._sequence = 0  # 0: no session yet
        self._kernel.after(int(self._chance() * THINK_MAX_NS), self._try, 0)

    def _command(self) -> Command:
        if not self._sequence:
            return LeaseGrant(self._session, SESSION_TTL_NS)
        put = PutKey(self._prefix + b"%d" % self._sequence, b"")
        return Once(self._session, self._sequence, self._sequence - 1, put)

    def _try(self, sequence: int) -> None:
        if sequence != self._sequence:
            return
        command = self._command()
        self._ask(
            lambda number: lambda node, now_ns: node.submit(number, command, now_ns),
            partial(self._answered, sequence),
        )
        self.retried += 1
        self._kernel.after(int((0.5 + self._chance()) * PATIENCE_NS / 4), self._try, sequence)

    def _answered(self, sequence: int, outcome: RequestResult) -> None:
        if sequence != self._sequence or not isinstance(outcome, RequestDone):
            return
        result = outcome.result
        invariant(
            result.code is KvResultCode.OK, "once: a command failed although its session lives", result=result
        )
        if sequence:
            self.done += 1
        self._sequence += 1
        if not self.over:
            self._kernel.after(int(self._chance() * 4 * THINK_MAX_NS), self._try, self._sequence)

    def check(self, query: Callable[[Query], RequestDone]) -> None:
        """At the end: each command that was done was applied once."""
        for sequence in range(1, self.done + 1):
            key = self._prefix + b"%d" % sequence
            found = query(Range(key)).result.results[0].kvs
            invariant(
                len(found) == 1 and found[0].version == 1,
                "once: a retried command was applied several times, or lost",
                key=key,
                found=found,
            )


class PendingRequests:
    """Requests that wait for a result. Each gets at most one (`requests_once`)."""

    def __init__(self) -> None:
        self._waiting: dict[RequestId, Callable[[RequestResult], None]] = {}
        self._count = 0

    def open(self, then: Callable[[RequestResult], None]) -> RequestId:
        self._count += 1
        request = RequestId(self._count)
        self._waiting[request] = then
        return request

    def ended(self, request: RequestId, outcome: RequestResult) -> None:
        then = self._waiting.pop(request, None)
        invariant(then is not None, "requests_once: a request ended twice", request=request, outcome=outcome)
        if then is not None:
            then(outcome)
