"""Check whether the replicated state has room for what a command adds. PURE.

The leader checks a command before it enters the log, so all nodes apply the same commands, whatever their own
limits are. A command that ends a session, or does not grow the state, is always accepted.

Keys attached to a session (candidates) and permanent keys (cells) each have their own budget of
`stored_bytes_max`. Cells therefore never prevent an election, even on a disk that is already over the limit.
"""

from collections.abc import Sequence
from typing import Final

from incumbent.ids import RequestId
from incumbent.kv.api import Command, DeleteRange, LeaseGrant, Once, Operation, PutKey, Range, Txn
from incumbent.kv.machine import Machine
from incumbent.kv.state import KEY_BYTES, stored_size

KEPT_PART: Final = 6
"""The last sixth of a budget is reserved for existing keys, which can still grow when new keys are rejected."""
NOTHING_FREED: Final[frozenset[bytes]] = frozenset()


class Capacity:
    """The free room of one machine. Commands that are not applied yet count as if they were."""

    def __init__(self, machine: Machine, sessions_max: int, stored_bytes_max: int) -> None:
        self._machine = machine
        self._sessions_max = sessions_max
        self._grants: set[RequestId] = set()
        self._cells = _ByteBudget(machine, stored_bytes_max, leased=False)
        self._members = _ByteBudget(machine, stored_bytes_max, leased=True)

    def reserve(self, request: RequestId, command: Command, size: int) -> str | None:
        """Return why the command is rejected, or None. After None, call `release` when it has a result.

        `size` is the length of the encoded command.
        """
        match command:
            case LeaseGrant(lease) if self._machine.lease_ttl_ns(lease) is None:
                sessions = self._machine.lease_count + len(self._grants)
                if sessions >= self._sessions_max:
                    return f"the cluster has {sessions} sessions; raise sessions_max on every voter"
                self._grants.add(request)
            case Once():
                return self.reserve(request, command.command, size)
            case PutKey() | DeleteRange():
                return self._reserve_bytes(request, size, (command,))
            case Txn():
                return self._reserve_bytes(request, size, command.then, command.orelse)
            case _:
                pass
        return None

    def release(self, request: RequestId) -> None:
        """The request has its result: its changes are in the machine, or will never be."""
        self._grants.discard(request)
        self._cells.release(request)
        self._members.release(request)

    def _reserve_bytes(self, request: RequestId, size: int, *branches: Sequence[Operation]) -> str | None:
        kinds = {bool(each.lease) for branch in branches for each in branch if isinstance(each, PutKey)}
        most = size + KEY_BYTES * sum(map(len, branches))
        for budget in (self._cells, self._members):
            if reason := budget.reserve(request, most if budget.leased in kinds else 0, branches):
                self.release(request)
                return reason
        return None


class _ByteBudget:
    """Accounts for either the keys that have a lease or those that have none."""

    def __init__(self, machine: Machine, limit: int, *, leased: bool) -> None:
        self.leased = leased
        self._machine = machine
        self._limit = limit
        self._new_key_limit = limit - limit // KEPT_PART
        # For each pending command: its growth, and the keys that it deletes or overwrites.
        self._reserved: dict[RequestId, tuple[int, frozenset[bytes]]] = {}
        self._growth = 0
        self._freed: set[bytes] = set()

    def reserve(self, request: RequestId, most: int, branches: Sequence[Sequence[Operation]]) -> str | None:
        """`most` is an upper bound of the growth. The exact growth is measured only near the limit."""
        stored = self._growth + (self._machine.member_bytes if self.leased else self._machine.cell_bytes)
        growth, freed = most, NOTHING_FREED
        if stored + most > self._new_key_limit:
            # Either branch may run, so assume the worse one.
            growths, adds_key, frees = zip(*map(self._measure, branches), strict=True)
            growth, freed = max(0, *growths), freed.union(*frees)
            limit = self._new_key_limit if any(adds_key) else self._limit
            if growth > 0 and stored + growth > limit:
                return (
                    f"the cluster stores {stored} bytes of {'members' if self.leased else 'cells'}, and this "
                    f"request would exceed {limit}; raise stored_bytes_max on every voter"
                    + (
                        ""
                        if self.leased
                        else ", or remove unused elections with `incumbent prune --older-than DURATION`"
                    )
                )
        if growth or freed:
            self._reserved[request] = growth, freed
            self._growth += growth
            self._freed |= freed
        return None

    def release(self, request: RequestId) -> None:
        if request in self._reserved:
            growth, freed = self._reserved.pop(request)
            self._growth -= growth
            self._freed -= freed

    def _measure(self, operations: Sequence[Operation]) -> tuple[int, bool, set[bytes]]:
        """Return the growth in bytes, whether a key is added, and the keys deleted or overwritten."""
        growth, adds_key, freed = 0, False, set[bytes]()
        for operation in operations:
            if isinstance(operation, Range):
                continue
            end = operation.end if isinstance(operation, DeleteRange) else None
            found = self._machine.sizes(operation.key, end, leased=self.leased)
            if isinstance(operation, PutKey) and bool(operation.lease) == self.leased:
                growth += stored_size(operation.key, operation.value)
                adds_key = adds_key or not found
            # If two waiting commands delete the same key, its bytes become free only once.
            free = found.keys() - self._freed - freed
            growth -= sum(found[key] for key in free)
            freed |= free
        return growth, adds_key, freed
