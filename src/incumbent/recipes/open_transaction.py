"""The check of locks and semaphores for an open Django transaction."""

from collections.abc import Callable

from incumbent.leadership.hosts.open_transaction import check_for


def transaction_check(name: str) -> Callable[[], None] | None:
    """Pickled locks contain this function's name."""
    return check_for(name)
