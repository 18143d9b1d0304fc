"""Finds out whether the servers in a URL belong together, for `incumbent doctor` and for `engines.single_writer`.

An engine collects signs from each server, such as a cluster's ID or the trial sessions that the server knows. Servers that
share a sign belong together. A server without signs proves nothing, so it is never blamed.
"""

from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Set
from typing import Final

from incumbent.engines.examination import Finding, Severity
from incumbent.errors import EngineUnavailable, IncumbentError
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.system.tasks import gather

RESPONSE_TIMEOUT_S: Final = 5.0
"""For each step of a comparison, whatever the URL's timeout is. All servers take a step at the same time."""
NOT_COMPARED: Final = "not-compared"
type Signs = Set[Hashable]


class ServerComparison:
    """Remembers which servers could not be compared, and why. Servers are identified by their names in the URL."""

    def __init__(self, timeout_s: float | None = None) -> None:
        self._timeout_s = timeout_s or RESPONSE_TIMEOUT_S
        self._problems: dict[str, str] = {}

    async def ask[T](self, names: Iterable[str], request: Callable[[str], Awaitable[T]]) -> dict[str, T]:
        """Call `request` for all these servers at the same time. Returns the results of those that responded."""
        results: dict[str, T] = {}

        async def ask_one(name: str) -> None:
            try:
                async with ResponseTimeout(self._timeout_s):
                    results[name] = await request(name)
            except TimeoutError:
                self.skip(name, f"no response in {self._timeout_s:g} s")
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


def refuse_separate(findings: Iterable[Finding]) -> None:
    """Raises EngineUnavailable if a comparison has found separate servers."""
    for finding in findings:
        if finding.severity is Severity.FAULT:
            raise EngineUnavailable(f"not leading while several servers accept writes: {finding.words}")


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
