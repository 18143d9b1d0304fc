"""Check whether a history is linearizable: could a single copy, asked one thing at a time, have given these answers? PURE.

Each operation must get one moment between its call and its return. In the order of these moments, the model (models.py) must
accept all answers::

    history = [
        Operation("ann", call_ns=0, return_ns=10, input=Put("x", "1"), output=None),
        Operation("bob", call_ns=20, return_ns=30, input=Get("x"), output=ABSENT),
    ]
    print(judge(Registers(), history).violation.explain())  # the write was lost

Use `UNKNOWN` for an operation without an answer, and `REFUSED` only for what was certainly not done.

The search is that of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) with Lowe's cache
of configurations ("Testing for Linearizability", 2017). It runs for one key at a time (locality: Herlihy and Wing, 1990).

An operation without an answer may have happened at any time after its call, or never. Four rules shorten the search without
changing the verdict:

- An operation that only reads is placed as soon as it fits, because it changes nothing for the others.
- Operations without an answer are tried last, and only where they change the state. Of equal ones, the earliest call comes
  first.
- A configuration is dropped if an earlier one did the same with fewer operations without an answer.
- A value that a read still has to see is not overwritten if no operation is left that could write it again.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final, NamedTuple

from incumbent.check.models import REFUSED, UNKNOWN, Model, Operation
from incumbent.errors import InvalidInput

STATES_MAX: Final = 200_000  # configurations that are tried per key and search; about a second
POSSIBLE_MAX: Final = 8  # states that an explanation shows
SHOWN_MAX: Final = 30  # operations that an explanation shows


class Verdict(StrEnum):
    LINEARIZABLE = "linearizable"
    VIOLATED = "violated"
    # no violation was found, and not everything was tried; never counts as linearizable
    OUT_OF_BUDGET = "out_of_budget"


@dataclass(frozen=True, slots=True)
class Violation:
    """Why a history is not linearizable.

    `culprit` fits nowhere. `prefix` holds the operations of `key` that were called before `culprit` returned; they are a
    violation without the rest. The operations that must come before `culprit` can be placed. They lead to one of the states
    in `possible`, and `culprit` fits none of them.
    """

    key: Hashable
    culprit: Operation
    prefix: tuple[Operation, ...]  # sorted by their calls
    possible: tuple[Hashable, ...]  # at most POSSIBLE_MAX
    more_possible: bool  # there are more states, or not all were searched for

    def explain(self) -> str:
        """A text of several lines for people."""
        states = [f"  {state!r}" for state in self.possible] + ["  …"] * self.more_possible
        left_out = len(self.prefix) - SHOWN_MAX
        return "\n".join(
            [
                f"{self.key!r}: no order of the operations explains",
                f"  {self.culprit}",
                "The state before it could only be one of"
                if len(states) > 1
                else "The state before it could only be",
                *states,
                f"The operations of {self.key!r} called before it returned (time in ns, process, input -> output):",
                *([f"  … {left_out} earlier ones"] if left_out > 0 else []),
                *(f"{'>' if op is self.culprit else ' '} {op}" for op in self.prefix[-SHOWN_MAX:]),
            ]
        )


@dataclass(frozen=True, slots=True)
class Judgement:
    verdict: Verdict
    operations: int  # that were checked; without refused operations, and without reads that got no answer
    states: int  # how many were tried
    # set when VIOLATED; if several keys are, the violation that shows first
    violation: Violation | None = None
    undecided: tuple[Hashable, ...] = ()  # keys whose search reached its limit


def judge(model: Model, operations: Iterable[Operation], states_max: int = STATES_MAX) -> Judgement:
    """Check the operations of a history, in any order. `states_max` limits the search of each key.

    Operations with equal times count as concurrent. Raises InvalidInput for an operation that returned before its call, or
    that has an output and no `return_ns`.
    """
    by_key: dict[Hashable, list[Operation]] = defaultdict(list)
    for operation in operations:
        _require_times(operation)
        if _matters(model, operation):
            by_key[model.key(operation.input)].append(operation)
    states = 0
    violations: list[Violation] = []
    undecided: list[Hashable] = []
    for key, its_operations in by_key.items():
        part = _prepare(model, its_operations)
        answer = _search(part, len(part.answered) - 1, states_max)
        states += answer.states
        if answer.placed is None:
            undecided.append(key)
        elif not answer.placed:
            violation, spent = _explain(key, part, states_max)
            violations.append(violation)
            states += spent
    judged = sum(len(its_operations) for its_operations in by_key.values())
    if violations:
        first = min(violations, key=lambda violation: violation.culprit.return_ns or 0)
        return Judgement(Verdict.VIOLATED, judged, states, first, tuple(undecided))
    verdict = Verdict.OUT_OF_BUDGET if undecided else Verdict.LINEARIZABLE
    return Judgement(verdict, judged, states, undecided=tuple(undecided))


def _require_times(operation: Operation) -> None:
    if operation.output is UNKNOWN:
        return
    if operation.return_ns is None:
        raise InvalidInput("return_ns", f"is missing: {operation}", "pass it, or use UNKNOWN as the output")
    if operation.return_ns < operation.call_ns:
        raise InvalidInput("return_ns", f"is before the call: {operation}", "use one clock for both")


def _matters(model: Model, operation: Operation) -> bool:
    """Whether the operation can change the verdict. It cannot if it was certainly not done, or if it only read and got no
    answer."""
    if operation.output is REFUSED:
        return False
    return operation.output is not UNKNOWN or not model.observes(operation.input, UNKNOWN)


@dataclass(frozen=True, slots=True)
class _Part:
    """The operations of one key, prepared for the search.

    Sets of operations are the bits of an int. The *answered* operations are numbered by their returns. The *open* ones,
    without an answer, are numbered by their calls.
    """

    model: Model
    answered: Sequence[Operation]
    opened: Sequence[Operation]
    asked: Sequence[Any]  # inputs of the answered operations, after `_veiled`
    asked_opened: Sequence[Any]
    # for each answered operation: the answered ones that were called before it returned
    callable: Sequence[int]
    callable_opened: Sequence[int]  # ... and the open ones
    observing: int  # answered operations that never change the state
    predecessor: Sequence[int]  # for each open operation: the last equal one that was called before it
    readers: Mapping[Hashable, int]  # by mark: answered operations that must see it
    writers: Mapping[Hashable, int]  # by mark: answered operations that may leave it
    writers_opened: Mapping[Hashable, int]

    def settle(self, placed: int, spent: int, state: Any) -> _Config:
        """This configuration, with all operations placed that fit and only read."""
        step, asked, answered = self.model.step, self.asked, self.answered
        tried = 0
        while (first := _lowest_not_in(placed)) < len(answered):
            ready = self.callable[first] & self.observing & ~placed & ~tried
            if not ready:
                break
            tried |= ready
            for number in _numbers(ready):
                if step(state, asked[number], answered[number].output) == state:
                    placed |= 1 << number
        return _Config(placed, spent, state)

    def moves(self, config: _Config, first: int, wanted: int) -> Iterator[_Config]:
        """All configurations with one more operation. `first` is the first answered operation without a place. Leaves out those
        in which one of the `wanted` reads could never see its mark."""
        placed, spent, state = config
        step = self.model.step
        for number in _numbers(self.callable[first] & ~placed):
            after = step(state, self.asked[number], self.answered[number].output)
            further = placed | 1 << number
            if after is not None and not self._loses(state, after, further, spent, wanted):
                yield self.settle(further, spent, after)
        for number in _numbers(self.callable_opened[first] & ~spent):
            if self.predecessor[number] & ~spent:
                continue
            after = step(state, self.asked_opened[number], UNKNOWN)
            more = spent | 1 << number
            if after not in (None, state) and not self._loses(state, after, placed, more, wanted):
                yield self.settle(placed, more, after)

    def _loses(self, before: Any, after: Any, placed: int, spent: int, wanted: int) -> bool:
        """Whether a mark disappears for good that one of the `wanted` reads still has to see."""
        mark = self.model.shows(before)
        return (
            self.readers.get(mark, 0) & wanted & ~placed != 0
            and mark != self.model.shows(after)
            and not self.writers.get(mark, 0) & ~placed
            and not self.writers_opened.get(mark, 0) & ~spent
        )


def _prepare(model: Model, operations: Sequence[Operation]) -> _Part:
    answered = sorted((op for op in operations if op.output is not UNKNOWN), key=_return_ns)
    opened = sorted((op for op in operations if op.output is UNKNOWN), key=_call_ns)
    readers = _by_mark(model.reads, answered)
    asked, asked_opened = _veiled(model, answered, readers), _veiled(model, opened, readers)
    return _Part(
        model,
        answered,
        opened,
        asked,
        asked_opened,
        _called_by_returns(answered, answered),
        _called_by_returns(answered, opened),
        sum(1 << n for n, op in enumerate(answered) if model.observes(op.input, op.output)),
        _predecessors(asked_opened),
        readers,
        _by_mark(model.writes, answered),
        _by_mark(model.writes, opened),
    )


def _call_ns(operation: Operation) -> int:
    return operation.call_ns


def _return_ns(operation: Operation) -> int:
    return operation.return_ns or 0  # an answered operation always has one


def _by_mark(
    mark_of: Callable[[Any, Any], Hashable | None], operations: Sequence[Operation]
) -> dict[Hashable, int]:
    found: dict[Hashable, int] = defaultdict(int)
    for number, operation in enumerate(operations):
        mark = mark_of(operation.input, operation.output)
        if mark is not None:
            found[mark] |= 1 << number
    return dict(found)


def _veiled(model: Model, operations: Sequence[Operation], readers: Mapping[Hashable, int]) -> list[Any]:
    """The inputs of these operations. Values that no read returned are replaced by one and the same, so that the search sees
    fewer different operations."""
    veiled = []
    for op in operations:
        mark = model.writes(op.input, op.output)
        veiled.append(op.input if mark is None or mark in readers else model.veil(op.input))
    return veiled


def _called_by_returns(answered: Sequence[Operation], operations: Sequence[Operation]) -> list[int]:
    """For each answered operation, the set of `operations` that were called before it returned."""
    calls = sorted((op.call_ns, number) for number, op in enumerate(operations))
    called, position, sets = 0, 0, []
    for operation in answered:
        while position < len(calls) and calls[position][0] <= _return_ns(operation):
            called |= 1 << calls[position][1]
            position += 1
        sets.append(called)
    return sets


def _predecessors(inputs: Sequence[Hashable]) -> list[int]:
    last: dict[Hashable, int] = {}
    before = []
    for number, asked in enumerate(inputs):
        before.append(last.get(asked, 0))
        last[asked] = 1 << number
    return before


def _lowest_not_in(bits: int) -> int:
    return (~bits & (bits + 1)).bit_length() - 1


def _numbers(bits: int) -> Iterator[int]:
    """The numbers in a set, ascending."""
    while bits:
        lowest = bits & -bits
        yield lowest.bit_length() - 1
        bits ^= lowest


class _Config(NamedTuple):
    """One point of the search: answered operations that have a place, open ones that were used, and the state after them."""

    placed: int
    spent: int
    state: Any


class _Answer(NamedTuple):
    placed: bool | None  # None: the search reached its limit
    states: int  # how many were tried
    stuck: Sequence[Any]  # states in which only the goal was left to place


def _search(part: _Part, goal: int, states_max: int, *, goal_wanted: bool = True) -> _Answer:
    """Whether all answered operations up to number `goal` can get a place.

    With `goal_wanted` false, the search also follows ways that make the goal itself impossible. So it reaches all states in
    which the goal is the next operation to place.
    """
    wanted = (1 << (goal + goal_wanted)) - 1
    visited: dict[tuple[int, Any], list[int]] = defaultdict(list)
    stuck: dict[Any, None] = {}
    states = 0
    stack = [iter([part.settle(0, 0, part.model.initial)])]
    while stack:
        config = next(stack[-1], None)
        if config is None:
            stack.pop()
            continue
        if states == states_max:
            return _Answer(None, states, [*stuck])
        states += 1
        first = _lowest_not_in(config.placed)
        if first > goal:
            return _Answer(placed=True, states=states, stuck=[*stuck])
        frugal = visited[config.placed, config.state]
        if any(not spent & ~config.spent for spent in frugal):
            continue
        frugal.append(config.spent)
        if first == goal:
            stuck[config.state] = None
        stack.append(part.moves(config, first, wanted))
    return _Answer(placed=False, states=states, stuck=[*stuck])


def _explain(key: Hashable, whole: _Part, states_max: int) -> tuple[Violation, int]:
    """The shortest prefix of the history that is a violation, and how many states the search for it took."""
    low, failing, spent = 0, len(whole.answered) - 1, 0
    while low < failing:
        middle = (low + failing) // 2
        answer = _search(_prefix(whole, middle), middle, states_max)
        spent += answer.states
        if answer.placed is False:
            failing = middle
        else:
            low = middle + 1
    answer = _search(_prefix(whole, failing), failing, states_max, goal_wanted=False)
    culprit = whole.answered[failing]
    violation = Violation(
        key,
        culprit,
        tuple(sorted(_called_by(whole, culprit), key=_call_ns)),
        tuple(answer.stuck[:POSSIBLE_MAX]),
        len(answer.stuck) > POSSIBLE_MAX or answer.placed is None,
    )
    return violation, spent + answer.states


def _prefix(whole: _Part, last: int) -> _Part:
    """The operations that were called before the answered operation `last` returned. Lower numbers stay the same.

    Reads that returned later are left out, so values that only they saw can be veiled. Otherwise, prefixes of a history with
    many unanswered writes would be harder to search than the whole.
    """
    final = whole.answered[last]
    required = set(whole.answered[: last + 1])
    kept = [
        op
        for op in _called_by(whole, final)
        if op in required or op.output is UNKNOWN or not whole.model.observes(op.input, op.output)
    ]
    return _prepare(whole.model, kept)


def _called_by(part: _Part, operation: Operation) -> list[Operation]:
    return [op for op in (*part.answered, *part.opened) if op.call_ns <= _return_ns(operation)]
