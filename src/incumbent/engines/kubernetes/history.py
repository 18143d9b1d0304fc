"""Detect that the cluster's etcd was restored from a backup.

A restored etcd has lost the terms that began after the backup, and may give out their tokens again. When this process notices that,
it leads nothing until an operator has raised the incarnation, even when new writes have brought the revision above the old one.
"""

from typing import Final

from incumbent.errors import IncarnationChanged
from incumbent.text import get_logger

logger: Final = get_logger(__name__)

Moment = tuple[int, int]
"""An incarnation, and a revision in it."""


class KubernetesHistory:
    """Belongs to one engine. `url` is for messages to the operator."""

    def __init__(self, url: str = "URL") -> None:
        self.newest: Moment = (0, 0)
        self.breaks = 0
        """How many restores were detected."""
        self._needs = 0  # this process leads only from this incarnation on
        self._url = url

    def saw(self, found: Moment, asked_at: Moment, *, is_older: bool = False) -> None:
        """Check an answer. When its request was sent, `asked_at` was the newest position. `is_older`: the answer shows a Lease with
        a lower version than was seen before the request."""
        if is_older or found < asked_at:
            self.broke(asked_at[0])
        self.newest = max(self.newest, found)

    def broke(self, incarnation: int) -> None:
        """A restore was detected in that incarnation. One restore may be detected several times, also after the operator has raised
        the incarnation: then it need not be raised again."""
        if self._needs <= incarnation:
            self._needs = incarnation + 1
            self.breaks += 1
            logger.error("%s", self._problem())

    def admits(self, incarnation: int) -> bool:
        """Whether this process may lead in that incarnation."""
        return incarnation >= self._needs

    def check(self, incarnation: int) -> None:
        """Raises IncarnationChanged."""
        if not self.admits(incarnation):
            raise IncarnationChanged(self._problem())

    def _problem(self) -> str:
        return (
            "the cluster's etcd was restored from a backup, so tokens could repeat; this process will not "
            f"lead until you run `incumbent engine bump '{self._url}' --above TOKEN` and it prints {self._needs} or more"
        )
