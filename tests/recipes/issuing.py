"""Uses a sequence once, under this release or an earlier one."""

import incumbent
from incumbent.recipes import Sequence


async def issue(url, options=None):
    """Return the token, and the first and last number, of a new process."""
    async with (
        incumbent.connect(url, ttl=4, guardian=False) as cluster,
        cluster.election("e", fenced=True).campaign() as term,
    ):
        ids = Sequence(cluster, "e", "ids", **options or {})
        numbers = [await ids.next(term) for _ in range(1000)]
        return term.token, numbers[0], numbers[-1]
