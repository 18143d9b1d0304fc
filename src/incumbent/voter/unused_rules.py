"""Finds rules of access that cover no election: a misspelt rule leaves open the election that it is meant to protect."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from incumbent.errors import IncumbentError
from incumbent.kv.api import GROUP_PREFIX, Range, prefix_end
from incumbent.system.unmocked import sleep
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.loop.notes import logger
from incumbent.voter.transport.access import AccessRule, rules_for

CHECK_AFTER_S: Final = 600.0
"""After the start of a node. By then the programs of a new cluster have used their elections."""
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


async def warn_of_unused_rules(client: ClusterClient, rules: Sequence[AccessRule], node: str) -> None:
    """Log, once, which rules cover no election. A node that may not read them all tries again later: it may lead by then."""
    while True:
        await sleep(CHECK_AFTER_S)
        try:
            elections = await list_elections(client)
        except IncumbentError:
            continue
        if len(elections) < ELECTIONS_MAX:
            for pattern, covered in covered_by(rules, elections).items():
                if not covered:
                    logger.warning(
                        "node=%s: the rule for election %r covers no election so far; if it is misspelt, the election that "
                        "it is meant for is open to every client; see: incumbent cluster rules",
                        node,
                        pattern,
                    )
        return
