"""The exceptions that incumbent raises.

They form this hierarchy::

    IncumbentError
    ├── InvalidInput
    ├── Unsupported
    ├── EngineError
    │   ├── EngineUnavailable
    │   │   └── RetryLater
    │   ├── Overloaded
    │   │   └── DiskFull
    │   ├── SessionGone
    │   ├── MemberGone
    │   ├── NotFirst
    │   ├── VersionConflict
    │   ├── IncarnationChanged
    │   ├── NotAllowed
    │   ├── WatchLost
    │   ├── Compacted
    │   ├── IdentityMismatch
    │   ├── ProtocolViolation
    │   ├── StorageFailed
    │   ├── StorageCorrupt
    │   └── StateDiverged
    ├── LeadershipLost
    ├── LeaseTooShort
    ├── LockTaken
    ├── StaleToken
    ├── NotOwner
    ├── OutcomeUnknown
    └── InvariantViolated

Errors from drivers and other libraries are translated into these. The original is in `__cause__`.
"""

from incumbent.text import one_line


class IncumbentError(Exception):
    """The base class of all incumbent's exceptions.

    The message is always one printable line, even if it includes names chosen by other processes. Errors can
    be pickled, and keep their attributes.
    """

    def __reduce__(self) -> tuple[object, ...]:
        kind = type(self)
        if kind.__module__.startswith("incumbent.") and "<locals>" in kind.__qualname__:
            kind = kind.__mro__[1]  # pickle can't import a local class
        # The default would call the constructor with the message, but subclasses take other arguments.
        return kind.__new__, (kind, *self.args), vars(self)

    def __str__(self) -> str:
        return one_line(super().__str__())


class InvalidInput(IncumbentError):
    """An argument or setting is invalid. Nothing was done.

    Attributes:
        field: The name of the argument or setting.
        problem: What is wrong with it.
        fix: How to correct it.
    """

    def __init__(self, field: str, problem: str, fix: str) -> None:
        super().__init__(f"{field}: {problem}; {fix}")
        self.field = field
        self.problem = problem
        self.fix = fix


class Unsupported(IncumbentError):
    """The engine, the platform or the calling code doesn't allow the operation. The message names an alternative."""


class EngineError(IncumbentError):
    """The base class for failures of the engine or of the connection to it."""


class EngineUnavailable(EngineError):
    """The engine was unreachable or had no quorum. Nothing was done, so it is safe to retry, with backoff."""


class RetryLater(EngineUnavailable):
    """A client's timeout expired while a holder that is probably dead, or a promotion, was in the way.

    Nothing was done. The client keeps watching the holder, so a retry doesn't start that wait again.

    Attributes:
        retry_after: The seconds after which a retry can succeed.
    """

    def __init__(self, message: str, retry_after: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class Overloaded(EngineError):
    """A limit has been reached. Nothing was done. Retry later, with backoff."""


class DiskFull(Overloaded):
    """A partition's disks are nearly full, so the records were not appended. Set retention or add space."""


class SessionGone(EngineError):
    """The session has ended, and everything that it held has been released. Campaign again, as `run` does."""


class MemberGone(EngineError):
    """The member left, was removed, or its session ended. Join again."""


class NotFirst(EngineError):
    """A guarded write was rejected, because the writer is not first in the queue. Stop acting as the leader."""


class VersionConflict(EngineError):
    """A cell's version differs from the expected one. Nothing was written. Read the cell again before
    retrying.
    """


class IncarnationChanged(EngineError):
    """The engine was restored, was replaced or lost data. All earlier terms have ended.

    Redis and MySQL usually recover by themselves. Otherwise, follow the manual's steps for recovery.
    """


class NotAllowed(EngineError):
    """This client lacks permission to use the election or to operate the cluster.

    Nothing was done, and retrying won't help until the credentials or the access rules change.
    """


class WatchLost(EngineError):
    """A watch ended unexpectedly. Read the current state, and start a new watch from there."""


class Compacted(EngineError):
    """The requested history has been deleted. Read the current state, and continue from there."""


class IdentityMismatch(EngineError):
    """The peer or the data directory belongs to another cluster, node or disk.

    Use the right directory, or replace a node whose disk was wiped.
    """


class ProtocolViolation(EngineError):
    """A peer sent a frame that is unknown, malformed or too large. Find out which program connects to this port."""


class StorageFailed(EngineError):
    """A write or fsync failed with an unknown outcome, so the process stops. Check the disk, then restart."""


class StorageCorrupt(EngineError):
    """Acknowledged data is damaged, so the node doesn't start. Move its directory away, and replace the node."""


class StateDiverged(EngineError):
    """The nodes of a cluster have different states.

    A node raises this and stops when its state differs from the majority's, so replace that node. Clients
    receive it when no state has a majority. In that case nothing was done, and nothing is acknowledged until an
    operator restores a backup.
    """


class LeadershipLost(IncumbentError):
    """The term has ended, so this process must stop acting as the leader or lock holder.

    Attributes:
        reason: Why it ended, as an `incumbent.Reason`.
        detail: The engine's own message, if there is one.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"leadership lost: {reason}" + (f" ({detail})" if detail else ""))
        self.reason = reason
        self.detail = detail


class LeaseTooShort(IncumbentError):
    """This process leads, but its lease has less time left than `Term.guard` required.

    The block was not entered. It can succeed after the next renewal.

    Attributes:
        remaining: The seconds that were left.
        min_remaining: The seconds that were required.
    """

    def __init__(self, remaining: float, min_remaining: float) -> None:
        super().__init__(f"the lease has {remaining:.3f} s left, but {min_remaining:.3f} s are required")
        self.remaining = remaining
        self.min_remaining = min_remaining


class LockTaken(IncumbentError):
    """The lock `name` is taken.

    Raised by ``hold(timeout=)``, ``campaign(timeout=)``, ``@locked(if_taken="raise")`` and Django's ``lock_until_commit()``.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name)  # only the name, so that task queues can rebuild it from JSON
        self.name = name

    def __str__(self) -> str:
        return f"the lock {self.name!r} is taken"


class StaleToken(IncumbentError):
    """A resource rejected a write, because the writer is no longer the leader.

    The resource has seen a higher fencing token, or the same token from another holder, so stop. If every leader
    gets this error, see "Moving to another engine" in the manual.

    Attributes:
        name: The name of the fence.
        token: The rejected token.
        highest: The highest token that the resource has accepted.
        holder: The writer's name, or an empty string if unknown.
        highest_holder: The name of the holder of `highest`, or an empty string if unknown.
    """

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

    def __str__(self) -> str:
        hint = (
            "if every leader gets this error after a change or restore of the engine, it needs "
            '`incumbent engine bump URL --above TOKEN`: see "Moving to another engine" in the manual'
        )
        return f"{super().__str__()}; {hint}"


class NotOwner(IncumbentError):
    """This node doesn't currently serve the key or partition. Use the node in `address`, or retry later.

    Attributes:
        address: The owner's address as far as this node knows, or an empty string.
        epoch: The owner's epoch.
        behind: Whether the request came from a newer view than this node has.
        view: A cache node's encoded view. Pass it on to the client's `KeyRouter`.
    """

    def __init__(
        self, key: bytes, address: str, epoch: int, *, behind: bool = False, view: bytes = b""
    ) -> None:
        why = (
            "this node has not seen that view yet"
            if behind
            else f"try {address or 'again later'} (epoch {epoch})"
        )
        super().__init__(f"{key[:64]!r} is not served here: {why}")
        self.address = address
        self.epoch = epoch
        self.behind = behind
        self.view = view


class OutcomeUnknown(IncumbentError):
    """A request was sent but no response arrived, so it may or may not have taken effect.

    Never treat this as a failure. Read the current state before you decide what to do.
    """


class InvariantViolated(IncumbentError):
    """A bug in incumbent was detected. The node stops rather than continue. Report it with the node's log."""


def invariant(condition: object, what: str, **facts: object) -> None:
    """Raise InvariantViolated when `condition` is false, with `what` and the facts. Unlike ``assert`` it works under ``python
    -O``."""
    if not condition:
        shown = ", ".join(f"{name}={value!r}" for name, value in facts.items())
        raise InvariantViolated(f"{what}" + (f" [{shown}]" if shown else ""))
