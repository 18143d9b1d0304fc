"""Checks the arguments of every method of an engine before the engine sees them: all engines refuse the same input in the same words."""

from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from typing import Any, Final

from incumbent.engines.api import CellWrite, Claimed, Engine, Member, Session
from incumbent.engines.inputs import (
    check_cell_name,
    check_cell_writes,
    check_member_value,
    check_name,
    check_release_delay,
    check_request_id,
    check_ttl,
)
from incumbent.errors import InvalidInput


def checked[EngineClass: type](engine: EngineClass) -> EngineClass:
    """Class decorator for engines. A call with a bad argument raises InvalidInput, and the engine's own method is not called.

    What only the engine can judge stays with it: what a reference or a cursor holds.
    """
    for check in (*_CHECKS, *(each for each in _OPTIONAL_CHECKS if hasattr(engine, each.__name__))):
        setattr(engine, check.__name__, _with_check(check, getattr(engine, check.__name__)))
    return engine


def _with_check(check: Callable[..., None], method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    def call(self: Engine, *arguments: Any, **named: Any) -> Any:
        check(self, *arguments, **named)
        return method(self, *arguments, **named)

    return call


# One function for each method that takes arguments, with the method's name and signature.


def open_session(_: Engine, ttl: float, request_id: str, *, release_delay: float = 0.0) -> None:
    check_ttl(ttl)
    check_release_delay(release_delay)
    check_request_id(request_id)


def join(_: Engine, session: Session, group: str, request_id: str, value: bytes) -> None:  # noqa: ARG001  - see above
    check_name("group", group)
    check_request_id(request_id)
    check_member_value(value)


def claim(_: Engine, member: Member, cell: str | None = None) -> None:
    check_name("group", member.group)
    check_cell_name(cell)


def stand(
    engine: Engine, session: Session, group: str, request_id: str, value: bytes, cell: str | None = None
) -> None:
    join(engine, session, group, request_id, value)
    check_cell_name(cell)


def update(_: Engine, member: Member, value: bytes) -> None:
    check_name("group", member.group)
    check_member_value(value)


def leave(_: Engine, member: Member) -> None:
    check_name("group", member.group)


def remove(_: Engine, group: str, id: str, revision: int) -> None:  # noqa: A002, ARG001  - as in the protocol
    check_name("group", group)


def skip(engine: Engine, group: str, id: str, revision: int) -> None:  # noqa: A002  - as in the protocol
    remove(engine, group, id, revision)


def roster(_: Engine, group: str) -> None:
    check_name("group", group)


def watch(_: Engine, group: str, after: object) -> None:  # noqa: ARG001  - each engine has cursors of its own
    check_name("group", group)


def read_cell(_: Engine, group: str, name: str) -> None:
    check_name("group", group)
    check_name("name", name)


def write_cells(engine: Engine, group: str, writes: Sequence[CellWrite], claimed: Claimed | None) -> None:
    check_name("group", group)
    check_cell_writes(writes, engine.guarantees.cell_bytes_max)
    if claimed is not None and claimed.member.group != group:
        raise InvalidInput(
            "claimed", "belongs to another group", "pass a claim for the group that the cells are in"
        )


def list_groups(_: Engine, prefix: str = "") -> None:
    if prefix:
        check_name("prefix", prefix)


def watch_groups(engine: Engine, prefix: str = "") -> None:
    list_groups(engine, prefix)


def prune_group(_: Engine, group: str, cells: Mapping[str, int]) -> None:
    check_name("group", group)
    for name in cells:
        check_name("cells", name)


_OPTIONAL_CHECKS: Final = (list_groups, watch_groups, prune_group, skip)
_CHECKS: Final = (
    *(open_session, join, claim, stand, update, leave, remove),
    *(roster, watch, read_cell, write_cells),
)
