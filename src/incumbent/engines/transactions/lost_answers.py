"""Retry requests whose answer was lost, without doing them twice.

An idempotent request is sent again. After a write of cells, the cells are read first: they show whether it was done.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from incumbent.engines.api import Cell
from incumbent.engines.transactions.cells import CellStep, StepTrace
from incumbent.errors import EngineUnavailable, NotFirst, OutcomeUnknown, Overloaded, VersionConflict
from incumbent.kv.api import Result, Txn

ATTEMPTS_MAX: Final = 8


class TransactionStore(Protocol):
    """Both methods raise EngineUnavailable or Overloaded when the request was certainly not done, and OutcomeUnknown. `timeout` is in
    seconds."""

    async def submit(self, command: Txn, *, timeout: float) -> Result: ...

    async def read(self, query: Txn, *, timeout: float) -> Result: ...


async def until_known[T](ask: Callable[[float], Awaitable[T]], timeout_s: float) -> tuple[T, bool]:
    """Call `ask`, which must be idempotent, until an answer comes. It gets the seconds that are left.

    Also returns whether an earlier attempt may have done it. Raises OutcomeUnknown when an answer was lost and no later one came.
    """
    deadline = _now_s() + timeout_s
    unknown: OutcomeUnknown | None = None
    for _ in range(ATTEMPTS_MAX):
        try:
            return await ask(deadline - _now_s()), unknown is not None
        except OutcomeUnknown as error:
            unknown = error
        except (EngineUnavailable, Overloaded) as error:
            if unknown is None:
                raise
            raise unknown from error
    raise unknown or OutcomeUnknown(f"no response in {ATTEMPTS_MAX} attempts")


async def settle(step: CellStep, store: TransactionStore, timeout_s: float) -> tuple[Cell, ...]:
    """Do `step` at most once, and find out whether it was done."""
    deadline = _now_s() + timeout_s
    unknown: OutcomeUnknown | None = None
    for _ in range(ATTEMPTS_MAX):
        refusal: NotFirst | VersionConflict | None = None
        try:
            result = await store.submit(step.transaction(), timeout=deadline - _now_s())
            return step.written(result)
        except OutcomeUnknown as error:
            unknown = error
        except (EngineUnavailable, Overloaded) as error:
            if unknown is None:
                raise
            raise unknown from error
        except (NotFirst, VersionConflict) as error:
            if unknown is None:
                raise
            refusal = error  # an earlier attempt may have been done, and have raised the versions
        try:
            found = await store.read(step.cells(), timeout=deadline - _now_s())
        except (EngineUnavailable, OutcomeUnknown, Overloaded) as error:
            raise unknown from error
        trace, written = step.trace(found)
        match trace:
            case StepTrace.DONE:
                return written
            case StepTrace.REFUSED:
                raise refusal or step.conflict() from unknown
            case StepTrace.LOST:
                raise unknown
            case StepTrace.NOT_DONE if refusal is not None:
                raise refusal
            case StepTrace.NOT_DONE:
                continue
    raise unknown or OutcomeUnknown(f"no response in {ATTEMPTS_MAX} attempts")


def _now_s() -> float:
    """For timeouts of calls only. Leases are measured by other clocks."""
    return asyncio.get_running_loop().time()
