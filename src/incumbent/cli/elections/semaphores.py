"""Explains a semaphore as a whole. The engine has an election for each of its slots, and one for its waiters."""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from incumbent.engines.api import Engine
from incumbent.errors import NotAllowed
from incumbent.leadership.pruning import SLOTS_CELL, slot_count
from incumbent.leadership.reports.explanation import Statement, StatementCode, describe_duration
from incumbent.leadership.reports.listing import answered, read_summary
from incumbent.leadership.reports.summary import ElectionSummary
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.history import HISTORY_CELL
from incumbent.system.tasks import gather

WAITERS_NAMED_MAX: Final = 10


class SemaphoreStatus(NamedTuple):
    name: str
    queue: ElectionSummary
    slots: list[ElectionSummary]
    now_ms: int

    def as_data(self) -> dict[str, Any]:
        holders = [
            {"election": slot.name, "holder": slot.candidates[0], "since_ms": _held_since_ms(slot)}
            for slot in self.slots
            if slot.candidates
        ]
        return {"slots": len(self.slots), "holders": holders, "waiters": list(self.queue.candidates)}

    def statements(self) -> Iterator[Statement]:
        taken = [slot for slot in self.slots if slot.candidates]
        code = StatementCode.LEADS if taken else StatementCode.IDLE
        yield Statement(code, f"{self.name} has {len(taken)} of {len(self.slots)} slots in use.")
        yield from map(self._about_slot, taken)
        if waiters := self.queue.candidates:
            names = ", ".join(waiters[:WAITERS_NAMED_MAX])
            if len(waiters) > WAITERS_NAMED_MAX:
                names += f" and {len(waiters) - WAITERS_NAMED_MAX} more"
            yield Statement(StatementCode.NEXT, f"Waiting for a slot: {names}.")
        for part in (self.queue, *self.slots):
            if part.paused is not None:
                yield Statement(StatementCode.PAUSED, f"{part.name} is paused.")
        if self.queue.problem is not None and self.queue.paused is None:
            yield _about(self.queue.name, self.queue.problem)

    def _about_slot(self, slot: ElectionSummary) -> Statement:
        if slot.problem is not None:
            return _about(slot.name, slot.problem)
        since_ms = _held_since_ms(slot)
        if since_ms is None:
            return Statement(StatementCode.HELD, f"{slot.candidates[0]} holds {slot.name}.")
        held = describe_duration(max(0, self.now_ms - since_ms))
        return Statement(StatementCode.HELD, f"{slot.candidates[0]} has held {slot.name} for {held}.")


async def read_size(engine: Engine, name: str) -> int | None:
    """Return the number of slots, or None if `name` is not ``semaphore/NAME`` for an existing semaphore."""
    if not name.startswith("semaphore/"):
        return None
    try:
        value = (await engine.read_cell(f"{name}/queue", SLOTS_CELL)).value
    except NotAllowed:  # `name` may be a slot or a queue, and no access rule covers a name below those
        return None
    return slot_count(value)


async def read_semaphore(engine: Engine, name: str, size: int, now_ms: int) -> SemaphoreStatus:
    parts = [f"{name}/{part}" for part in ("queue", *range(size))]
    cells = (CONTROL_CELL, HISTORY_CELL)
    queue, *slots = await answered(gather(*(read_summary(engine, one, now_ms, cells) for one in parts)))
    return SemaphoreStatus(name, queue, slots, now_ms)


def _held_since_ms(slot: ElectionSummary) -> int | None:
    return None if slot.leader is None else slot.since_ms


def _about(election: str, statement: Statement) -> Statement:
    return Statement(statement.code, f"{election}: {statement.text}")
