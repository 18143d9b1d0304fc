"""Rejects a lock that would be released before the Django transaction around it commits. It never imports Django."""

import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any

from incumbent.errors import Unsupported

_checking = ContextVar("incumbent_transaction_check", default=True)


def check_for(name: str) -> Callable[[], None] | None:
    """Call this when the lock `name` is requested. The result raises Unsupported inside ``atomic()``."""
    return partial(_reject_open_transaction, name) if _checking.get() else None


def without_transaction_check(acquire: Callable[[], object]) -> None:
    """Acquire a lock that follows one database's transaction, which may end before that of another database."""
    try:
        _checking.set(False)
        acquire()
    finally:
        _checking.set(True)


def outermost_block(connection: Any) -> Any:
    """Return the application's outermost open ``atomic()``, or None. Those of `TestCase` never commit."""
    blocks = [block for block in connection.atomic_blocks if not block._from_testcase]  # noqa: SLF001
    return blocks[0] if blocks else None


def _reject_open_transaction(name: str) -> None:
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    # Django caches `settings` when it creates the first connection. Reading it earlier would load the project.
    if connections is None or "settings" not in vars(connections):
        return
    for connection in connections.all(initialized_only=True):
        if outermost_block(connection) is not None and not connection.needs_rollback:
            raise Unsupported(
                f"{name!r} would be released before the transaction on the database {connection.alias!r} commits, "
                "so the next holder could read old data and overwrite this update; use "
                "incumbent.contrib.django.lock_until_commit(), or hold it outside atomic() and ATOMIC_REQUESTS"
            )
