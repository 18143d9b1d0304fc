"""Finds out for `incumbent doctor` whether the servers in a URL belong together. Ordinary connections never do that.

An engine collects signs from each server, such as a cluster's ID or the trial sessions that the server knows. Servers that
share a sign belong together. A server without signs proves nothing, so it is never blamed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Set
from typing import Final, TypeAlias, TypeVar

from incumbent.engines.examination import Finding, Severity
from incumbent.errors import IncumbentError
from incumbent.system.tasks import gather

RESPONSE_TIMEOUT_S: Final = 5.0
"""For each step of a comparison, whatever the URL's timeout is. All servers take a step at the same time."""
NOT_COMPARED: Final = "not-compared"
Signs: TypeAlias = Set[Hashable]
T = TypeVar("T")


class ServerComparison:
    """Remembers which servers could not be compared, and why. Servers are identified by their names in the URL."""

    def __init__(self) -> None:
        self._problems: dict[str, str] = {}

    async def ask(self, names: Iterable[str], request: Callable[[str], Awaitable[T]]) -> dict[str, T]:
        """Call `request` for all these servers at the same time. Returns the results of those that responded."""
        results: dict[str, T] = {}

        async def ask_one(name: str) -> None:
            try:
                async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                    results[name] = await request(name)
            except TimeoutError:
                self.skip(name, f"no response in {RESPONSE_TIMEOUT_S:g} s")
            except (IncumbentError, OSError) as error:
                self.skip(name, str(error))

        await gather(*map(ask_one, names))
        return dict(sorted(results.items()))

    def skip(self, name: str, reason: str) -> None:
        """Note that this server cannot be compared."""
        self._problems[name] = reason

    def findings(self, signs: Mapping[str, Signs], fix: str) -> list[Finding]:
        """`fix` is the remedy for separate servers."""
        found: list[Finding] = []
        groups = _groups(signs)
        if len(groups) > 1:
            listed = " | ".join(", ".join(group) for group in groups)
            words = (
                f"the URL's servers form {len(groups)} separate systems ({listed}), so two processes can hold "
                f"the same lock; {fix}"
            )
            found.append(Finding(Severity.FAULT, "separate-servers", words))
        for name, reason in sorted(self._problems.items()):
            words = f"it is unknown whether {name} belongs with the URL's other servers: {reason}"
            found.append(Finding(Severity.INFO, "not-compared", words))
        return found


def _groups(signs: Mapping[str, Signs]) -> list[list[str]]:
    """Group the servers that share a sign, directly or through other servers."""
    groups: list[list[str]] = []
    for name, own in signs.items():
        if not own:
            continue
        related = [group for group in groups if any(own & signs[other] for other in group)]
        members = [member for group in related for member in group]
        groups = [group for group in groups if group not in related]
        groups.append(sorted([name, *members]))
    return sorted(groups)
