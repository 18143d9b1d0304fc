"""Decides from the reports of a cluster's members whether they include a majority of its voters."""

from collections.abc import Sequence

from incumbent.voter.client.operator import NodeReport


def is_majority(reports: Sequence[NodeReport]) -> bool:
    """Whether these nodes are a majority of the voters, by the newest membership that they know.

    While the members change, the former voters need a majority too.
    """
    if not reports:
        return False
    members = max(reports, key=lambda report: report["commit"])["members"]
    ids = {report["id"] for report in reports}
    groups = [voters for voters in (members["voters"], members["outgoing"]) if voters]
    return bool(groups) and all(2 * len(ids.intersection(voters)) > len(voters) for voters in groups)


def has_led_majority(reports: Sequence[NodeReport]) -> bool:
    """Whether a majority of the voters reports the same leader."""
    leaders = {report["leader"] for report in reports if report["leader"]}
    return any(
        is_majority([report for report in reports if report["leader"] == leader]) for leader in leaders
    )
