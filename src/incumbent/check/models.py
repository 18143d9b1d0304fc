"""Operations, and models that say how a single copy would answer them. PURE.

A model is a specification: a first state, and `step`. For an operation and its answer, `step` returns the next state, or None
if a single copy could not have answered so. All states, inputs and outputs must be immutable and hashable.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable
from dataclasses import dataclass
from enum import Enum
from typing import Any, ClassVar, Final, NamedTuple


class MissingOutput(Enum):
    """Stands for an output that did not come."""

    UNKNOWN = "?"  # a timeout, a crash, a lost leader: done at any time after the call, or never
    REFUSED = "refused"  # certainly not done

    def __repr__(self) -> str:
        return self.value


UNKNOWN: Final = MissingOutput.UNKNOWN
REFUSED: Final = MissingOutput.REFUSED


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation of one client. `return_ns` is when its answer arrived. With an UNKNOWN output it is ignored, because the
    request may still take effect long after the client gave up."""

    process: str
    call_ns: int
    return_ns: int | None
    input: Hashable
    output: Hashable

    def __str__(self) -> str:
        end = "?" if self.return_ns is None or self.output is UNKNOWN else str(self.return_ns)
        return f"{self.call_ns} .. {end}  {self.process}: {self.input} -> {self.output!r}"


class Model(ABC):
    """A specification. `asked` is the input of an operation. `told` is its output, or UNKNOWN, which fits any answer.

    Only `initial`, `key` and `step` are the specification. The other methods follow from it and make the search fast; their
    defaults are always correct. A *mark* is something that a write leaves and a read can see, for example a value.
    """

    initial: ClassVar[Any]

    @abstractmethod
    def key(self, asked: Any) -> Hashable:
        """The key of the operation. Operations of different keys must not change each other's state."""

    @abstractmethod
    def step(self, state: Any, asked: Any, told: Any) -> Any | None:
        """The state after the operation, or None if it cannot have this answer in `state`."""

    def observes(self, asked: Any, told: Any) -> bool:
        """Whether an operation with this answer never changes the state."""
        del asked, told
        return False

    def writes(self, asked: Any, told: Any) -> Hashable | None:
        """The mark that the operation may leave, or None."""
        del asked, told
        return None

    def reads(self, asked: Any, told: Any) -> Hashable | None:
        """The mark that the state must have for this answer, or None if any will do."""
        del asked, told
        return None

    def shows(self, state: Any) -> Hashable | None:
        """The mark in the state. After another replaced it, only an operation that `writes` it can bring it back."""
        del state
        return None

    def veil(self, asked: Any) -> Any:
        """The same operation without its mark. Called only for marks that no read saw: then only the number of such operations
        matters."""
        return asked


# ── A register per key, with versions ──────────────────────────────────────────────────────────────────────────────


class Veil(Enum):
    """Stands for a value that no read returned."""

    UNSEEN = "a value that no read returned"

    def __repr__(self) -> str:
        return f"<{self.value}>"


class Cell(NamedTuple):
    """The value of a key. `version` is 1 after the write that created it, and one more with each write. A delete ends it."""

    value: Hashable
    version: int


ABSENT: Final = Cell(None, 0)


@dataclass(frozen=True, slots=True)
class Get:
    """Output: the Cell; ABSENT if the key does not exist."""

    key: Hashable


@dataclass(frozen=True, slots=True)
class Put:
    """Output: None."""

    key: Hashable
    value: Hashable


@dataclass(frozen=True, slots=True)
class Delete:
    """Output: whether the key existed."""

    key: Hashable


@dataclass(frozen=True, slots=True)
class CompareAndSwap:
    """Write `value` if the key has this version (0: does not exist). Output: whether it had."""

    key: Hashable
    version: int
    value: Hashable


@dataclass(frozen=True, slots=True)
class Registers(Model):
    """Independent keys with values and versions. The state is the key's Cell."""

    initial: ClassVar[Cell] = ABSENT

    def key(self, asked: Get | Put | Delete | CompareAndSwap) -> Hashable:
        return asked.key

    def step(self, state: Cell, asked: Get | Put | Delete | CompareAndSwap, told: Any) -> Cell | None:
        match asked:
            case Put():
                return Cell(asked.value, state.version + 1)
            case Get():
                return state if _may_be_told(told, state) else None
            case CompareAndSwap():
                fits = state.version == asked.version
                after = Cell(asked.value, state.version + 1) if fits else state
                return after if _may_be_told(told, fits) else None
            case Delete():
                return ABSENT if _may_be_told(told, state != ABSENT) else None

    def observes(self, asked: Get | Put | Delete | CompareAndSwap, told: Any) -> bool:
        return isinstance(asked, Get) or told is False

    def writes(self, asked: Get | Put | Delete | CompareAndSwap, told: Any) -> Hashable | None:
        return asked.value if isinstance(asked, Put | CompareAndSwap) and told is not False else None

    def reads(self, asked: Get | Put | Delete | CompareAndSwap, told: Any) -> Hashable | None:
        return told.value if isinstance(asked, Get) and isinstance(told, Cell) else None

    def shows(self, state: Cell) -> Hashable | None:
        return state.value

    def veil(self, asked: Get | Put | Delete | CompareAndSwap) -> Get | Put | Delete | CompareAndSwap:
        match asked:
            case Put():
                return Put(asked.key, Veil.UNSEEN)
            case CompareAndSwap():
                return CompareAndSwap(asked.key, asked.version, Veil.UNSEEN)
            case _:
                return asked


def _may_be_told(told: object, truth: object) -> bool:
    return told is UNKNOWN or told == truth


# ── A lock ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass(frozen=True, slots=True)
class Acquire:
    """Output: whether `client` got the lock. False if any client held it, also this one."""

    name: Hashable
    client: str


@dataclass(frozen=True, slots=True)
class Release:
    """Output: whether `client` held the lock."""

    name: Hashable
    client: str


@dataclass(frozen=True, slots=True)
class Expired:
    """The lease of `client` expired: an operation of the system, on a lock or an election. Its call is the first moment at which
    the lease could expire. Its output is whether `client` held the lock or led until then, or UNKNOWN."""

    name: Hashable
    client: str


@dataclass(frozen=True, slots=True)
class Locks(Model):
    """Independent locks, not reentrant. The state is the client that holds the lock, or FREE."""

    FREE: ClassVar[str] = ""
    initial: ClassVar[str] = FREE

    def key(self, asked: Acquire | Release | Expired) -> Hashable:
        return asked.name

    def step(self, state: str, asked: Acquire | Release | Expired, told: Any) -> str | None:
        if isinstance(asked, Acquire):
            done, after = state == self.FREE, asked.client
        else:
            done, after = state == asked.client, self.FREE
        if not _may_be_told(told, done):
            return None
        return after if done else state

    def observes(self, asked: Acquire | Release | Expired, told: Any) -> bool:
        del asked
        return told is False


# ── An election ────────────────────────────────────────────────────────────────────────────────────────────────────


class Leader(NamedTuple):
    holder: str
    token: int


@dataclass(frozen=True, slots=True)
class Claim:
    """Output: the token of the new term; None if a client leads already."""

    name: Hashable
    client: str


@dataclass(frozen=True, slots=True)
class Resign:
    """Output: whether `client` led."""

    name: Hashable
    client: str


@dataclass(frozen=True, slots=True)
class Observe:
    """Output: the Leader; None if there is none."""

    name: Hashable


class Reign(NamedTuple):
    """The leader ("" for none) and its token. If a claim got no answer, its token is unknown until a client observes it. Until
    then `token` is the lowest possible one, and `exact` is false."""

    holder: str
    token: int
    exact: bool


@dataclass(frozen=True, slots=True)
class Elections(Model):
    """Independent elections: at most one leader each, and every token higher than all before it."""

    initial: ClassVar[Reign] = Reign("", 0, exact=True)

    def key(self, asked: Claim | Resign | Expired | Observe) -> Hashable:
        return asked.name

    def step(self, state: Reign, asked: Claim | Resign | Expired | Observe, told: Any) -> Reign | None:
        match asked:
            case Claim():
                return self._claim(state, asked, told)
            case Resign() | Expired():
                led = state.holder == asked.client
                if not _may_be_told(told, led):
                    return None
                return Reign("", state.token, exact=True) if led else state
            case Observe():
                return self._observe(state, told)

    def _claim(self, state: Reign, asked: Claim, told: Any) -> Reign | None:
        if state.holder:
            return state if _may_be_told(told, None) else None
        if told is UNKNOWN:
            return Reign(asked.client, state.token + 1, exact=False)
        if told is None or told <= state.token:
            return None
        return Reign(asked.client, told, exact=True)

    def _observe(self, state: Reign, told: Any) -> Reign | None:
        if told is UNKNOWN:
            return state
        if told is None:
            return None if state.holder else state
        fits = told.token == state.token if state.exact else told.token >= state.token
        return Reign(told.holder, told.token, exact=True) if fits and told.holder == state.holder else None

    def observes(self, asked: Claim | Resign | Expired | Observe, told: Any) -> bool:
        return isinstance(asked, Observe) or told is False or (isinstance(asked, Claim) and told is None)

    def writes(self, asked: Claim | Resign | Expired | Observe, told: Any) -> Hashable | None:
        return told if isinstance(asked, Claim) and told is not UNKNOWN else None

    def reads(self, asked: Claim | Resign | Expired | Observe, told: Any) -> Hashable | None:
        return told.token if isinstance(asked, Observe) and isinstance(told, Leader) else None

    def shows(self, state: Reign) -> Hashable | None:
        return state.token if state.holder and state.exact else None
