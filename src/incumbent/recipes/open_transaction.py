"""Warns when a lock is released before the Django transaction around it has committed."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from incumbent.text import get_logger

logger = get_logger(__name__)

_warned = False
"""One warning for the process, because lock names are often unbounded, such as one for each account."""
_checking = ContextVar("incumbent_transaction_check", default=True)


def transaction_check(name: str) -> Callable[[], None] | None:
    """Call this before acquiring the lock `name`, and call the result, if any, when the lock is released.

    Returns None unless the calling thread is inside Django's ``atomic()``. It never imports Django.
    """
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    # Django caches `settings` when it creates the first connection. Reading it earlier would load the project.
    if _warned or connections is None or "settings" not in vars(connections):
        return None
    begun = [
        (connection, block)
        for connection in connections.all(initialized_only=True)
        if (block := outermost_block(connection)) is not None
    ]
    if not begun or not _checking.get():
        return None

    def warn_if_still_open() -> None:
        global _warned  # noqa: PLW0603
        for connection, block in begun:
            if outermost_block(connection) is block and not connection.needs_rollback and not _warned:
                _warned = True
                logger.warning(
                    "%r was released before the transaction on the database %r committed, so the next holder "
                    "can read old data and overwrite this update; use "
                    "incumbent.contrib.django.lock_until_commit(), or acquire the lock outside atomic() and "
                    "ATOMIC_REQUESTS (this is logged only once)",
                    name,
                    connection.alias,
                )

    return warn_if_still_open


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
