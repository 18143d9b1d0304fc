"""What the command line shows of a share, and how it waits for a drained worker."""

from incumbent.cli.elections.recipes import election_context
from incumbent.leadership.election import Election
from incumbent.leadership.reports.shares import ShareStatus, ShareWorkerStatus, share_status
from incumbent.leadership.state.shares import is_share


async def read_share(election: Election) -> ShareStatus | None:
    """Return None, usually without a request, if this is not a share."""
    if not is_share(election.name, has_history=False):
        return None
    state = await election_context(election).read_election(election.name, history=True)
    if not is_share(election.name, has_history=bool(state.records)):
        return None
    return share_status(election.name, state.roster, state.control)


def worker_line(worker: ShareWorkerStatus) -> str:
    report = worker.report
    counts = {"failing": report.failing, "awaited": report.waiting, "stuck": report.stuck}
    facts = [f"{count} {word}" for word, count in counts.items() if count]
    if worker.is_drained or report.is_stopping:
        facts.append("drained" if worker.is_drained else "stopping")
    return f"{report.owned:7}  {worker.name}  {', '.join(facts)}".rstrip()
