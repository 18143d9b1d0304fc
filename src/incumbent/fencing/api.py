"""The interface that all fences share.

A fence stores the highest token that a resource has accepted, and rejects writes with a lower one::

    fence.prime(term.token)  # lock out earlier leaders before you read
    with fence.write(term.token) as sink:  # check the token and write, atomically
        ...  # `sink` depends on the resource, such as a cursor or a file
"""

from contextlib import AbstractContextManager
from typing import Any, Protocol

from incumbent.fencing.refusals import Refusals


class Fence(Protocol):
    """Protects one resource from the former leaders of one election."""

    @property
    def name(self) -> str:
        """The election's name. For a semaphore it includes the slot, as in ``name#0``, because each slot has
        its own tokens.
        """
        ...

    @property
    def exclusive(self) -> bool:
        """Whether a `write` block runs under the resource's lock, so that no other write can interleave.

        If not, the fence collects the block's writes and executes them atomically when it ends.
        """
        ...

    @property
    def refusals(self) -> Refusals:
        """The writes that this object has rejected: their `count`, and the `latest` ones."""
        ...

    def write(self, token: int, holder: str = "") -> AbstractContextManager[Any]:
        """Return a context manager whose writes only take effect if `token` is accepted.

        A successful write raises the fence to `token`. If the block raises an exception, its writes are
        undone and the fence is unchanged.

        Args:
            token: The fencing token, ``term.token``.
            holder: The candidate's name, if known. The fence rejects an equal token from another holder.

        Raises:
            StaleToken: The fence has seen a newer leader. Nothing was written.
            InvalidInput: An argument is invalid. Nothing was written.
            EngineUnavailable: The resource didn't respond in time. Nothing was written.
            OutcomeUnknown: The write may have taken effect.
        """
        ...

    def prime(self, token: int, holder: str = "") -> None:
        """Durably raise the fence to `token` without writing, so that lower tokens are rejected from now on.

        Errors are the same as for `write`.
        """
        ...

    def highest(self) -> int:
        """Return the highest accepted token, or 0 if there is none yet."""
        ...

    def refused(self) -> int:
        """Return the number of rejected writes across all processes.

        Each came from a leader that didn't know that its term had ended.
        """
        ...
