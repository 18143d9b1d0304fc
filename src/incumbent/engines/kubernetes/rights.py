"""Find out which rights this user lacks, before anything is written."""

from collections.abc import Sequence
from typing import Final

from incumbent.engines.kubernetes.client import Leases
from incumbent.engines.kubernetes.refusals import VERBS, Unauthorized, missing
from incumbent.errors import NotAllowed

READ_VERBS: Final = ("get", "list", "watch")


async def missing_rights(leases: Leases, needed: Sequence[str] = VERBS) -> list[str]:
    """The verbs that are not allowed. Raises InvalidInput when the namespace does not exist, EngineUnavailable."""
    verbs: list[str] = []
    for verb in needed:
        try:
            await leases.attempt(verb)
        except Unauthorized:
            raise
        except NotAllowed:
            verbs.append(verb)
    return verbs


async def check_rights(leases: Leases, needed: Sequence[str] = VERBS) -> None:
    """Raises NotAllowed naming the missing verbs, and as `missing_rights`."""
    if verbs := await missing_rights(leases, needed):
        raise missing(*verbs)
