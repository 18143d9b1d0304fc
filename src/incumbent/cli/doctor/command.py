"""``incumbent doctor`` examines an engine. ``incumbent engine bump`` ends its terms after its server was restored from a backup."""

import argparse
import asyncio
import json
import sys
from dataclasses import asdict
from typing import Any, Final

from incumbent.cli.options import find_url
from incumbent.engines import registry
from incumbent.engines.api import Guarantees
from incumbent.engines.comparison import NOT_COMPARED
from incumbent.engines.examination import Examination, Severity
from incumbent.engines.usage import has_elections
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Unsupported
from incumbent.fencing.rule import parse_token
from incumbent.leadership.reports.doctor import Diagnosis, Measured, Proposal, Spread, diagnose
from incumbent.text import join_lines, one_line

TIMEOUT_S: Final = 60.0
EXIT_FAULT: Final = 1


def doctor(arguments: argparse.Namespace) -> int:
    """Examine the engine, and print the findings. 0: no fault was found; 1: one was. Raises IncumbentError."""
    url = find_url(arguments.url)
    shown = str(registry.resolve(url))
    diagnosis = asyncio.run(_diagnose(url, write=arguments.write))
    if arguments.json:
        print(json.dumps(_as_json(shown, diagnosis), indent=1))
    else:
        print(_summary(shown, diagnosis))
    return EXIT_FAULT if diagnosis.is_faulty else 0


def engine(arguments: argparse.Namespace) -> int:
    """Raise the incarnation, and print it. Raises IncumbentError."""
    url = find_url(arguments.url)
    shown = str(registry.resolve(url))
    above = 0 if arguments.above is None else parse_token(arguments.above)
    was_used = asyncio.run(has_elections(url))
    incarnation = asyncio.run(registry.bump(url, above))
    if arguments.json:
        print(json.dumps({"url": shown, "incarnation": incarnation, "was_used": was_used}, indent=1))
    else:
        print(f"{shown}: the incarnation is {incarnation}; {_effect_of_bump(above, was_used=was_used)}")
    return 0


def _effect_of_bump(above: int, *, was_used: bool | None) -> str:
    if was_used is None:
        return "any former terms there have ended, and new tokens are higher"
    if was_used:
        return "all former terms have ended, and new tokens are higher"
    tokens = f", and new tokens are higher than {above}" if above else ""
    return (
        f"it was unused, with no elections or locks, so no term has ended{tokens}. "
        "Unless you are moving here or the data was lost, check the URL"
    )


async def _diagnose(url: str, *, write: bool) -> Diagnosis:
    open_engine = registry.try_out if write else registry.look
    examination = None
    try:
        async with asyncio.timeout(TIMEOUT_S):
            examination = await _examine(url)
            return await diagnose(lambda: open_engine(url), examination, write=write)
    except TimeoutError as error:
        _print_warnings(examination)
        raise EngineUnavailable(f"the engine was not examined within {TIMEOUT_S:g} s") from error
    except EngineUnavailable, OutcomeUnknown:
        _print_warnings(examination)
        raise


def _print_warnings(examination: Examination | None) -> None:
    """The measurement has failed. A warning, such as one about a slow disk, may explain why."""
    for finding in () if examination is None else examination.findings:
        if finding.severity is Severity.WARNING:
            print(one_line(f"incumbent: warning: {finding.code}: {finding.words}"), file=sys.stderr)


async def _examine(url: str) -> Examination | None:
    try:
        return await registry.examine(url)
    except Unsupported:
        return None  # the engine has no examination of its own; it is still measured


# --- printing ---------------------------------------------------------------------------------------------------------


def _as_json(url: str, diagnosis: Diagnosis) -> dict[str, Any]:
    examination = diagnosis.examination
    limit = None if examination is None else examination.connection_limit
    parts = {name: getattr(diagnosis, name) for name in ("guarantees", "measured", "proposal", "long_lease")}
    return {
        "url": url,
        "fit": not diagnosis.is_faulty,
        "server": None if examination is None else examination.server,
        "clock": None if examination is None else examination.clock,
        "connection_limit": None if limit is None else asdict(limit) | {"workers": limit.workers},
        **{name: None if part is None else asdict(part) for name, part in parts.items()},
        "findings": [asdict(finding) for finding in diagnosis.findings],
    }


def _summary(url: str, diagnosis: Diagnosis) -> str:
    examination = diagnosis.examination
    lines = [("engine", url)]
    if examination is not None:
        lines += [("server", examination.server), ("clock", examination.clock)]
        lines.append(("TTL range", f"{examination.ttl_min_s:g} to {examination.ttl_max_s:g} s"))
        if (limit := examination.connection_limit) is not None:
            allows = f"{limit.setting} allows {limit.connections} connections"
            workers = f"{limit.workers} workers with {limit.per_worker} each, if the application needs none"
            lines.append(("workers", f"{allows}: enough for {workers}"))
    if lacks := [name for name in registry.REQUIRABLE if not getattr(diagnosis.guarantees, name, True)]:
        lines.append(("lacks", ", ".join(lacks)))
    if diagnosis.measured is not None:
        lines += _measured(diagnosis.measured)
    if diagnosis.proposal is not None and diagnosis.guarantees is not None:
        lines += _proposed(diagnosis.proposal, diagnosis.guarantees)
    for each in filter(None, dict.fromkeys((diagnosis.proposal, diagnosis.long_lease))):
        survives = f"survives an outage of {each.survives_outage_s:.1f} s or a stall of {each.survives_stall_s:.1f} s"
        lines.append(
            (f"ttl={each.ttl_s:g}", f"{survives}; a lost host costs about {each.failover_silent_max_s:.0f} s")
        )
    marks = {Severity.FAULT: "FAULT", Severity.WARNING: "warning", Severity.INFO: "info"}
    lines += [(marks[finding.severity], f"{finding.code}: {finding.words}") for finding in diagnosis.findings]
    return join_lines([*(f"{name:<12}{words}" for name, words in lines), _verdict(diagnosis)])


def _verdict(diagnosis: Diagnosis) -> str:
    """An engine is only called suitable after the trial candidate was elected, and all its servers were compared."""
    measured = diagnosis.measured
    if diagnosis.is_faulty:
        return "not suitable for elections until the faults are fixed"
    if measured is None or measured.claim is None:
        return "no fault found; add --write to check that this user can lead"
    if not measured.has_led:
        return (
            "no fault found, but the trial candidate was not elected, as after a failover or beside another doctor; "
            "try again in a minute"
        )
    if any(finding.code == NOT_COMPARED for finding in diagnosis.findings):
        return f"no fault found, and this user can lead; check the servers that are listed as {NOT_COMPARED}"
    return "suitable for elections"


def _measured(measured: Measured) -> list[tuple[str, str]]:
    found = {"renewal": measured.renewal, "commit": measured.commit, "claim": measured.claim}
    return [
        ("round trip", _shown(measured.round_trip)),
        *((name, "not measured: add --write" if s is None else _shown(s)) for name, s in found.items()),
    ]


def _proposed(proposal: Proposal, guarantees: Guarantees) -> list[tuple[str, str]]:
    believed = f"a leader trusts each renewal for {proposal.hold_s:.3f} s and renews every {proposal.renew_every_s:.2f} s"
    how = "after a crash" if guarantees.detects_process_death else "after a crash, with a guardian"
    silent = f"{proposal.failover_silent_min_s:.2f} to {proposal.failover_silent_max_s:.2f} s if the leader is unresponsive"
    return [
        (
            "TTL",
            f"at least {proposal.ttl_s:g} s, and more to survive a restart. At that minimum, {believed}; a call may take {proposal.call_timeout_s:.2f} s",
        ),
        ("failover", f"{silent}, {proposal.failover_proven_s:.2f} s {how}"),
        ("", f"{proposal.release_delay_s:g} s of it is the release delay, which fenced=True removes"),
    ]


def _shown(spread: Spread) -> str:
    return f"{spread.median_s * 1e3:.2f} ms, at most {spread.slowest_s * 1e3:.2f} ms ({spread.count} times)"
