"""The lock of a `Client`. It is apart from the other blocking recipes, so that a first lock doesn't import them."""

from incumbent._public import public
from incumbent.leadership.election import Contender
from incumbent.leadership.reports.leader import UNKNOWN, Sighting
from incumbent.recipes.lock import BaseLock


@public("incumbent.recipes.blocking")
class Lock(BaseLock):
    """The same as `incumbent.recipes.Lock`, except that `holder` is a blocking call."""

    _is_blocking = True

    def holder(self) -> Sighting:
        """Return the current holder: a Leader, None (free) or UNKNOWN. Use it for display only, as it can change at any time."""
        return self._connection().portal.call(self._home.read_async(Contender.leader, UNKNOWN))
