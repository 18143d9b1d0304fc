"""All errors that incumbent raises, as one tree.

    IncumbentError
    ├── InvalidInput            a value of the caller was wrong: nothing was done
    ├── Unsupported             this engine or platform cannot do that: nothing was done
    ├── EngineError             the engine failed, or the way to it
    │   ├── EngineUnavailable       no answer, or no quorum, in time: certainly not done
    │   ├── Overloaded              a limit is reached: certainly not done, try later
    │   ├── SessionGone             the session has ended
    │   ├── MemberGone              the member left, was removed, or its session ended
    │   ├── NotFirst                a write by a member that is not, or no longer, the first of its group
    │   ├── VersionConflict         a cell has another version than the write expected
    │   ├── IncarnationChanged      the engine was restored or replaced: its old terms are over
    │   ├── NotAllowed              the access rules do not admit this client: not done, and trying again does not help
    │   ├── WatchLost               a watch ended: read again, then watch from there
    │   ├── Compacted               the history before the requested revision is deleted
    │   ├── IdentityMismatch        the peer or the data directory belongs to another cluster, node or disk
    │   ├── ProtocolViolation       a frame that no correct peer sends
    │   ├── StorageFailed           a write or fsync failed: the process must stop
    │   ├── StorageCorrupt          a damaged record with intact ones behind it: the node must not vote
    │   └── StateDiverged           the state of a node differs from the majority, or there is no majority
    ├── LeadershipLost          the term is over; `reason` says why
    ├── LeaseTooShort           this process leads, but not for as long as the section needs: nothing was done
    ├── LockTaken               somebody else holds the lock: the decorated function was not called
    ├── StaleToken              a resource refused a write, because it has seen a newer leader
    ├── NotOwner                this node does not serve the key or partition
    ├── OutcomeUnknown          it may have been done or not: never treat it as failed
    └── InvariantViolated       a bug in incumbent: the node stops instead of going on with a wrong state

Errors of other libraries are translated where they enter, with ``raise … from``.
"""

from __future__ import annotations


class IncumbentError(Exception):
    """The base of all errors of incumbent. Its text is one printable line, whatever names of other processes stand in it."""

    def __str__(self) -> str:
        text = super().__str__()
        if text.isprintable():
            return text
        from incumbent.text import one_line

        return one_line(text)


class InvalidInput(IncumbentError):
    """A value was wrong, and nothing was done. `field` names the value, and `fix` says what is right."""

    def __init__(self, field: str, problem: str, fix: str) -> None:
        super().__init__(f"{field}: {problem}; {fix}")
        self.field = field
        self.problem = problem
        self.fix = fix


class Unsupported(IncumbentError):
    """This engine or platform cannot do what was requested. Nothing was done."""


class EngineError(IncumbentError):
    """The engine failed, or the connection to it."""


class EngineUnavailable(EngineError):
    """The engine did not answer, or had no quorum, in time. Nothing was done, so it is safe to try again."""


class Overloaded(EngineError):
    """A limit is reached. Nothing was done. Try again later, with growing pauses."""


class SessionGone(EngineError):
    """The session has ended, and with it everything that it held."""


class MemberGone(EngineError):
    """The member left, was removed, or its session ended."""


class NotFirst(EngineError):
    """The member that wrote is not, or no longer, the first of its group."""


class VersionConflict(EngineError):
    """A cell has another version than the write expected. Nothing was written. Read again and decide."""


class IncarnationChanged(EngineError):
    """The engine was restored from a backup or replaced. All terms from before are over."""


class NotAllowed(EngineError):
    """The access rules do not admit this client to the election, or to operating the cluster. Nothing was done, and trying again
    does not help until the rules change."""


class WatchLost(EngineError):
    """A watch ended unexpectedly. Read again, then watch from what you read."""


class Compacted(EngineError):
    """The history before the requested revision is deleted. Read the present state, then watch from there."""


class IdentityMismatch(EngineError):
    """The peer or the data directory belongs to another cluster, node or disk."""


class ProtocolViolation(EngineError):
    """A frame that no correct peer sends: unknown, malformed or too large."""


class StorageFailed(EngineError):
    """A write or fsync failed. Nobody knows what the disk holds, so this process must stop."""


class StorageCorrupt(EngineError):
    """A damaged record has intact ones behind it, so acknowledged data is damaged. The node must not vote."""


class StateDiverged(EngineError):
    """The nodes of a cluster have different states. A node raises it when a majority has another state, and stops. Clients get
    it when no state has a majority: nothing was done, and nothing is acknowledged until an operator restores a backup."""


class LeadershipLost(IncumbentError):
    """The term is over. `reason` is an `incumbent.Reason`."""

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"leadership lost: {reason}" + (f" ({detail})" if detail else ""))
        self.reason = reason
        self.detail = detail


class LeaseTooShort(IncumbentError):
    """This process leads, but less time of its lease is left than `term.guard(min_remaining=…)` asked for. The section was not
    entered. It can be after the next confirmed renewal. Both fields are in seconds."""

    def __init__(self, remaining: float, min_remaining: float) -> None:
        super().__init__(f"{remaining:.3f} s of leadership are left, {min_remaining:.3f} s are needed")
        self.remaining = remaining
        self.min_remaining = min_remaining


class LockTaken(IncumbentError):
    """A function with ``@locked(if_taken="raise")`` was not called, because the lock `name` is taken."""

    def __init__(self, name: str) -> None:
        super().__init__(name)  # only the name, so that task queues can pickle it
        self.name = name

    def __str__(self) -> str:
        return f"the lock {self.name!r} is taken"


class StaleToken(IncumbentError):
    """A resource refused a write, because it has seen a higher token, or the same token from another holder. So the writer is no
    longer the leader. `holder` and `highest_holder` are "" when unknown."""

    def __init__(
        self, name: str, token: int, highest: int, holder: str = "", highest_holder: str = ""
    ) -> None:
        of_whom = f" from {highest_holder!r}" if token == highest else ""
        super().__init__(f"{name}: token {token} is stale, the resource has seen {highest}{of_whom}")
        self.name = name
        self.token = token
        self.highest = highest
        self.holder = holder
        self.highest_holder = highest_holder


class NotOwner(IncumbentError):
    """This node does not serve the key or partition now. `address` and `epoch` say which node does, as far as this one knows: "" for none. With
    `behind` the request comes from a newer view than this node has. A node of a cache gives its `view`, for the client's KeyRouter."""

    def __init__(
        self, key: bytes, address: str, epoch: int, *, behind: bool = False, view: bytes = b""
    ) -> None:
        why = (
            "this node has not seen that view yet"
            if behind
            else f"ask {address or 'again later'}, epoch {epoch}"
        )
        super().__init__(f"{key[:64]!r} is not served here: {why}")
        self.address = address
        self.epoch = epoch
        self.behind = behind
        self.view = view


class OutcomeUnknown(IncumbentError):
    """The request was sent, and no answer came. It may have been done or not. Read the present state before you decide, and
    never assume failure."""


class InvariantViolated(IncumbentError):
    """A bug in incumbent. The node stops instead of going on with a wrong state."""


def invariant(condition: object, what: str, **facts: object) -> None:
    """Raise InvariantViolated when `condition` is false, with `what` and the facts. Unlike ``assert`` it works under ``python
    -O``."""
    if not condition:
        shown = ", ".join(f"{name}={value!r}" for name, value in facts.items())
        raise InvariantViolated(f"{what}" + (f" [{shown}]" if shown else ""))
