"""Carries out the changes behind the dashboard's buttons, with the same code as the commands."""

import argparse
from typing import Final

from incumbent.cli.elections import caveats
from incumbent.cli.elections.command import VERBS, WORDS
from incumbent.cli.elections.drains import drain_host, drain_one, undrain_host
from incumbent.cli.elections.recipes import election_context
from incumbent.dashboard.documents import may_force
from incumbent.dashboard.requests import OperationRequest
from incumbent.leadership.connect import Cluster
from incumbent.leadership.election import Election
from incumbent.leadership.notice import STOP_GRACE_S
from incumbent.leadership.results import ResultCode

WARM_S: Final = 10.0
TIMEOUT_S: Final = 5.0
DONE: Final = "done"
"""The page closes its dialog after this result, and shows any other."""
HAS_LEFT: Final = "That term is already over, so nothing was changed."


async def operate(cluster: Cluster, asked: OperationRequest, user: str, prefix: str = "") -> tuple[bool, str]:
    """Return whether the change succeeded, and what it reports."""
    name = asked.candidate or ""
    if asked.election is None:
        if asked.verb == "drain":
            report = await drain_host(cluster, name, prefix=prefix, timeout_s=TIMEOUT_S)
        else:
            report = await undrain_host(cluster, name, prefix=prefix)
        return report.ok, "\n".join(report.lines)
    election = cluster.election(asked.election)
    match asked.verb:
        case "pause":  # the command would record the user of this process
            outcome = await election.operations.pause(by=user, reason=asked.reason)
            warning = await caveats.after_pause(election)
            return outcome.ok, f"paused, but {warning}" if warning else WORDS.get(outcome.code, DONE)
        case "drain":
            report = await drain_one(election, name, TIMEOUT_S)
            return report.ok, DONE if report.is_stopped else "\n".join(report.lines)
        case "release" | "evict":
            return await _end_term(election, name, asked.token, force=asked.verb == "evict")
        case _:
            arguments = argparse.Namespace(
                candidate=name, to=asked.candidate, warm=WARM_S, drain=STOP_GRACE_S
            )
            result = (await VERBS[asked.verb](election, arguments)).data
            text = WORDS.get(result["code"], DONE)
            return result["ok"], f"{text}. {result['warning']}" if "warning" in result else text


async def _end_term(election: Election, name: str, token: str | None, *, force: bool) -> tuple[bool, str]:
    """The dialog may have been open for a while, so this spares a later term, even one of the same name."""
    state = await election_context(election).read_election(election.name)
    if not state.queue or state.queue[0].candidate != name or int(token or 0) != (state.roster.token or 0):
        return False, HAS_LEFT
    if force and not may_force(state.queue[0], state.control):
        return False, "This candidate is not stuck, so it was not removed."
    if state.roster.token is None and state.queue[0].info is not None:
        return (
            False,
            "It has no token, so it can't be told apart from waiters of that name. Nothing was changed.",
        )
    outcome = await election.operations.evict(name, force=force, token=state.roster.token)
    if outcome.code is ResultCode.NO_CANDIDATE:
        return False, HAS_LEFT
    if outcome.code is ResultCode.NOT_YET:
        # The wait also ends like this in an outage. This read then raises, and the page reports an unknown outcome.
        if not (await election_context(election).read_election(election.name)).has(state.queue[0]):
            return True, DONE
        return (
            False,
            f"{name} was asked, but has not released it yet. End its process, or close this and force it out.",
        )
    return outcome.ok, WORDS.get(outcome.code, DONE)
