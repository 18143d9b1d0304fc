"""A fence in this process's memory, for a resource that is in the same memory.

The threads of one process share it. It ends with the process, so it cannot protect anything that outlives the process.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from incumbent.errors import InvalidInput
from incumbent.fencing.refusals import OnRefused, Refusals
from incumbent.fencing.rule import HighestToken, check_holder, check_token, key_of
from incumbent.fencing.turn import WAIT_S, Turn, check_wait


class Fence:
    """Protects data in this process's memory from former leaders. Share one object between all threads.

    It implements `incumbent.fencing.api.Fence`.

    Args:
        name: The election's name.
        wait_s: How long a write waits for another one. The default is 5 seconds.
        on_refused: A function to call for each rejected write.

    Raises:
        InvalidInput: An argument is invalid.
    """

    exclusive: bool = True

    def __init__(self, name: str, *, wait_s: float = WAIT_S, on_refused: OnRefused | None = None) -> None:
        key_of(name)
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self._wait_s = check_wait(wait_s)
        self._turn = Turn(name)
        self._seen = HighestToken()
        self._pid = os.getpid()

    @contextmanager
    def write(self, token: int, holder: str = "") -> Iterator[None]:
        """Run the block if `token` is accepted: ``with fence.write(term.token):``.

        Only one block runs at a time. A block that raises an exception must undo its own changes.
        """
        check_token(token)
        check_holder(holder)
        if os.getpid() != self._pid:
            raise InvalidInput(
                "fence",
                "was copied into a forked child",
                "use a fence in a file or a database, because one in memory protects only one process",
            )
        with self._turn.taken(self._wait_s):
            if self._seen.refuses(token, holder):
                raise self.refusals.refuse(token, holder, self._seen)
            yield
            self._seen = self._seen.raised(token, holder)

    def prime(self, token: int, holder: str = "") -> None:
        """Raise the fence without a write."""
        with self.write(token, holder):
            pass

    def highest(self) -> int:
        """Return the highest accepted token, or 0 if there is none yet."""
        return self._seen.token

    def refused(self) -> int:
        """Return the number of rejected writes."""
        return self.refusals.count
