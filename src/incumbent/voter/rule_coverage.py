"""Finds the elections that each access rule covers, for `incumbent cluster rules`."""

from collections.abc import Sequence
from typing import Final

from incumbent.kv.api import GROUP_PREFIX, Range, prefix_end
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.transport.access import AccessRule, rules_for

READ_TIMEOUT_S: Final = 10.0
ELECTIONS_MAX: Final = 10_000


async def list_elections(client: ClusterClient) -> list[str]:
    """The elections that the cluster stores anything of, at most ELECTIONS_MAX: with a short read for each.

    Raises NotAllowed for a client that may not operate the cluster, EngineUnavailable.
    """
    key, elections = GROUP_PREFIX, list[str]()
    while len(elections) < ELECTIONS_MAX:
        result = await client.read(Range(key, prefix_end(GROUP_PREFIX), limit=1), timeout=READ_TIMEOUT_S)
        found = result.results[0].kvs
        if not found:
            break
        name = found[0].key.removeprefix(GROUP_PREFIX).partition(b"\0")[0]
        elections.append(name.decode(errors="surrogateescape"))
        key = GROUP_PREFIX + name + b"\1"  # a name ends with NUL: behind all keys of this one
    return elections


def covered_by(rules: Sequence[AccessRule], elections: Sequence[str]) -> dict[str, list[str]]:
    """For the pattern of each rule the elections over which it decides."""
    covered: dict[str, list[str]] = {rule.election: [] for rule in rules if rule.election is not None}
    for election in elections:
        for pattern in {rule.election for rule in rules_for(election, rules)}:
            covered[pattern or ""].append(election)
    return covered
