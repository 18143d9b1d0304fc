"""PURE. Shows what each host does in all elections, and how far it is drained."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Any, Final, Protocol

import msgspec

from incumbent.dashboard.rows import OverviewRow
from incumbent.leadership.reports.host_roles import DRAINED_WITH_HOST, may_run_on

NAMES_SHOWN_MAX: Final = 50


class HostedGroup(Protocol):
    @property
    def row(self) -> OverviewRow: ...

    @property
    def hosts(self) -> Mapping[str, bool]: ...

    @property
    def drained(self) -> Collection[str]: ...


class HostRow(msgspec.Struct, gc=False):
    name: str = ""
    state: str = "ok"
    label: str = ""
    leads: int = 0  # the elections, schedules and shares in which its work may be running
    joined: int = 0  # those in which it takes part
    uncovered: int = 0  # the locks and data systems that it uses or waits for
    drained: int = 0
    total: int = 0  # all elections, schedules and shares


def host_rows(groups: Collection[HostedGroup]) -> list[HostRow]:
    rows = defaultdict[str, HostRow](HostRow)
    covered = [group for group in groups if group.row.kind in DRAINED_WITH_HOST]
    for group in groups:
        is_covered = group.row.kind in DRAINED_WITH_HOST
        for host, works in group.hosts.items():
            row = rows[host]
            row.joined += is_covered
            row.leads += works and is_covered
            row.uncovered += works and not is_covered
    for group in covered:
        for host in group.drained:
            rows[host].drained += 1
    for host, row in rows.items():
        row.name = host
        row.total = len(covered)
        row.state, row.label = _judged(row)
    return list(rows.values())


def _judged(row: HostRow) -> tuple[str, str]:
    if not row.drained:
        return "ok", "Working" if row.leads or row.uncovered else "Standing by"
    if row.drained < row.total:
        return "warning", "Partly drained"
    if row.leads:
        return "warning", "Draining"
    return ("warning", "Still in use") if row.uncovered else ("idle", "Drained")


def host_page(host: str, groups: Collection[HostedGroup]) -> dict[str, Any]:
    def shown(rows: list[OverviewRow]) -> list[OverviewRow]:
        return sorted(rows, key=lambda row: row.name)[:NAMES_SHOWN_MAX]

    working = [group.row for group in groups if group.hosts.get(host)]
    covered = [group for group in groups if group.row.kind in DRAINED_WITH_HOST]
    rows = host_rows(groups)
    similar = [row.name for row in rows if (row.leads or row.uncovered) and may_run_on(row.name, host)]
    return {
        "row": next((row for row in rows if row.name == host), None),
        "similar": sorted(similar)[:NAMES_SHOWN_MAX],
        "leads": shown([row for row in working if row.kind in DRAINED_WITH_HOST]),
        "uncovered": shown([row for row in working if row.kind not in DRAINED_WITH_HOST]),
        "undrained": shown([group.row for group in covered if host not in group.drained]),
    }
