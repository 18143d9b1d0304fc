"""Detect that ZooKeeper was restored from a backup, or emptied.

Such an ensemble gives out the same zxids a second time, and tokens are made of them. Two signs show it. A commit has a lower zxid than
one that was acknowledged before: in one history zxids only rise. Or the first member of a group has a lower number than an earlier first
one: members that left long ago are there again. The second sign is needed when new writes have brought the zxid above the old one.

From then on this process leads nothing until an operator has raised the incarnation (`incumbent engine bump`), which makes all new
tokens higher than all former ones.
"""

from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.zookeeper.settings import ZooKeeperSettings
from incumbent.errors import IncarnationChanged
from incumbent.system.recent import Recent
from incumbent.text import get_logger

GROUPS_MAX: Final = 4096
"""Groups whose first member is remembered. Beyond that the one not seen for longest is forgotten."""
ENSEMBLES_MAX: Final = 64
First = tuple[int, int]
"""The zxid that created a group's node, and the number of its first member. ZooKeeper counts the members for as long as that node lives."""

ANY_FIRST: Final[First] = (0, 0)
"""Before any other. A list that no commit preceded may be old, and an earlier first member in it shows no restore."""

log: Final = get_logger("incumbent.zookeeper")


@dataclass(slots=True)
class ZooKeeperHistory:
    newest: int = 0  # the highest zxid that this process has seen
    incarnation: int = 0  # the highest that it has seen
    breaks: int = 0  # how many restores were detected
    _must_exceed: int | None = None
    _firsts: Recent[str, First] = field(default_factory=lambda: Recent(GROUPS_MAX))

    def committed(self, asked_after: int, zxid: int) -> None:
        """A quorum committed a request at `zxid` (0: not known). When the request was sent, `asked_after` was the newest zxid seen."""
        if 0 < zxid < asked_after:  # e.g. 0x500 was acknowledged, and a later commit has 0x120: a restore
            self.newest = zxid
            self._went_back(f"from zxid {asked_after:#x} to {zxid:#x}")
        self.newest = max(self.newest, zxid)

    def first(self, group: str) -> First:
        """The first member as far as known. To be read before the group is listed, because answers may arrive out of order."""
        return self._firsts.get(group, ANY_FIRST)

    def led(self, group: str, asked_after: First, first: First) -> None:
        """The group's first member, as read after a commit."""
        # Not in _firsts: a restore was detected meanwhile, and all were forgotten.
        if first < asked_after and group in self._firsts:
            self._went_back(f"in group {group!r} from {asked_after} to {first}")
        self._firsts[group] = max(first, self._firsts.get(group, first))

    def _went_back(self, how: str) -> None:
        log.error(
            "ZooKeeper was restored or emptied: its history went back %s; run `incumbent engine bump URL --above TOKEN`",
            how,
        )
        self.breaks += 1
        self._must_exceed = self.incarnation
        self._firsts.clear()

    def found(self, incarnation: int) -> None:
        """The incarnation that was read. Raises IncarnationChanged while it has not been raised since a restore."""
        if incarnation < self.incarnation or (
            self._must_exceed is not None and incarnation <= self._must_exceed
        ):
            raise IncarnationChanged(
                f"ZooKeeper was restored or emptied, and its incarnation ({incarnation}) has not been "
                "raised since; run `incumbent engine bump URL --above TOKEN`"
            )
        self._must_exceed = None
        self.incarnation = incarnation


def remembered(settings: ZooKeeperSettings) -> ZooKeeperHistory:
    """What this process has seen of that ensemble, shared by its engine objects."""
    key = (frozenset(settings.hosts), settings.root)
    history = _seen[key] = _seen.setdefault(key, ZooKeeperHistory())
    return history


_seen: Final = Recent[tuple[frozenset[tuple[str, int]], str], ZooKeeperHistory](ENSEMBLES_MAX)
