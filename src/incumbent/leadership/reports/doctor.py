"""Measures an engine from this process, and proposes a TTL for it. By default it only reads.

The proposal follows from how this package renews (`core.lease`): a renewal leaves at the latest at TTL/6, and its reply is
awaited for at least TTL/12. So a TTL must be many times the slowest reply. After a silence an engine waits for the whole TTL and
the release delay, counted from the last renewal.
"""

import math
import os
import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from incumbent.engines.api import CellWrite, Claimed, Engine, Guarantees
from incumbent.engines.examination import TRIAL_ATTEMPTS, Examination, Finding, Severity
from incumbent.engines.inputs import NeverUsed
from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput, OutcomeUnknown, SessionGone
from incumbent.guardian import container
from incumbent.leadership.core.lease import (
    FRESH_PARTS,
    HURRY_PARTS,
    LEADING_PARTS,
    NS_PER_S,
    RELEASE_DELAY_S,
    hold_ns,
    outage_ns,
    stall_ns,
)
from incumbent.leadership.core.release import ReleaseReason, release
from incumbent.system import capabilities
from incumbent.system.clock import BoottimeClock

GROUP: Final = "incumbent-doctor"
"""Always the same group, with one cell, so that repeated runs leave nothing more behind."""
ROUNDS: Final = 20
SESSION_TTL_S: Final = 30.0
PROBED_TTLS_S: Final = (0.25, 1.0, 1.5, 2.5, 5.0, 10.0, 60.0)
SLOW_TIMES: Final = 2 * HURRY_PARTS
"""The TTL is this many times the slowest reply, so that the shortest wait for one, TTL/12, is still twice that."""
LAG_TIMES: Final = 4
TTL_PROPOSED_S_MIN: Final = 5.0
"""The default. With a shorter TTL a garbage collection, a busy host or a retransmission looks like a death."""
LONG_TTL_S: Final = 30.0
"""For work that is neither fenced nor cancellable."""
SLOW_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Spread:
    """Measured times, in seconds."""

    median_s: float
    slowest_s: float
    count: int


@dataclass(frozen=True, slots=True)
class ProbedTtl:
    asked_s: float
    granted_s: float | None  # None: refused
    lag_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Measured:
    """What needs a session or a write is None, and `ttls` is empty, unless writing was allowed."""

    round_trip: Spread  # a roster
    renewal: Spread | None = None
    commit: Spread | None = None  # a write of a small cell
    claim: Spread | None = None
    ttls: tuple[ProbedTtl, ...] = ()
    has_led: bool = False  # the trial candidate was elected

    @property
    def slowest_s(self) -> float:
        """Of all answers."""
        spreads = (self.round_trip, self.renewal, self.commit, self.claim)
        return max(spread.slowest_s for spread in spreads if spread is not None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Proposal:
    """All in seconds. A failover lasts from the death of the leader's process until the next claim."""

    ttl_s: float
    hold_s: float  # how long a leader relies on a renewal: a little less than the TTL
    renew_every_s: float
    call_timeout_s: float  # for the engine's `timeout` option, if it has one
    release_delay_s: float  # of elections without fenced=True
    failover_proven_s: float  # with a guardian, or if the engine detects the death itself
    failover_silent_min_s: float
    failover_silent_max_s: float
    survives_outage_s: float
    survives_stall_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    examination: Examination | None  # None: the engine has no examination of its own
    findings: tuple[Finding, ...]  # the worst first
    guarantees: Guarantees | None = None  # these four are None if the examination found a fault
    measured: Measured | None = None
    proposal: Proposal | None = None
    long_lease: Proposal | None = None

    @property
    def is_faulty(self) -> bool:
        return _is_faulty(self.findings)


async def diagnose(
    open_engine: Callable[[], Awaitable[Engine]], examination: Examination | None, *, write: bool = False
) -> Diagnosis:
    """Measure the engine that `open_engine` gives, and close it. If its examination found a fault, the engine is not opened.
    `write`: also measure what needs a session and a written cell. Raises what the engine raises if it cannot be used."""
    findings = [*(() if examination is None else examination.findings), *platform_findings()]
    if _is_faulty(findings):
        return Diagnosis(examination=examination, findings=_worst_first(findings))
    try:
        engine = await open_engine()
    except NeverUsed as nothing:
        if examination is None:
            raise
        findings.append(Finding(Severity.INFO, "never-used", f"{nothing.problem}: measure with --write"))
        return Diagnosis(examination=examination, findings=_worst_first(findings))
    try:
        measured = await (measure(engine) if write else measure_reads(engine))
    finally:
        await engine.close()
    findings += findings_of(engine.guarantees, measured)
    return Diagnosis(
        examination=examination,
        findings=_worst_first(findings),
        guarantees=engine.guarantees,
        measured=measured,
        proposal=propose(measured, examination),
        long_lease=propose(measured, examination, _long_ttl(examination)),
    )


def platform_findings() -> list[Finding]:
    """What this process lacks, whichever engine it uses."""
    no_proof = capabilities.why_no_proof_of_death()
    warning, info = Severity.WARNING, Severity.INFO
    after_ttl = "failover after a crash waits for the TTL"
    probes = (
        (warning, "clock-stands-in-suspend", "a leader can outlive its lease after a suspend, so use fencing tokens", capabilities.why_no_sleep_time()),
        (warning, "no-proof-of-death", after_ttl, no_proof),
        (warning, "no-guardian", f"except on local://, {after_ttl}", "" if no_proof else capabilities.why_no_guardian()),
        (info, "no-watchdog", "on_stuck='kill' is not available", capabilities.why_no_watchdog()),
        (info, "no-run", "`incumbent run` is not available", capabilities.why_no_run()),
        (info, "no-resume", "resume= is not available", capabilities.why_no_resume()),
        (warning if container.guard_directory() else info, "no-sidecar", "if this container is killed, the guardian dies too, and failover waits for the TTL (on local://, only for the `run` command)", _why_no_sidecar()),
    )  # fmt: skip
    return [
        Finding(severity, code, f"{effect}: {reason}") for severity, code, effect, reason in probes if reason
    ]


def _why_no_sidecar() -> str:
    directory = container.guard_directory()
    if directory is None:
        return container.ADVICE if container.in_container() else ""
    if reason := capabilities.why_no_resume():
        return f"{container.DIRECTORY_VARIABLE} is set, but {reason}"
    if not os.access(directory, os.W_OK | os.X_OK):
        return f"{container.DIRECTORY_VARIABLE} is {directory}, which is missing or not writable; mount a volume there"
    try:
        if container.is_guarded(directory):
            return ""
    except OSError as error:
        return f"{container.DIRECTORY_VARIABLE} cannot be used: {error}"
    return f"no `incumbent guard` watches {directory}, or its volume does not share locks between containers"


def _is_faulty(findings: Sequence[Finding]) -> bool:
    return any(finding.severity is Severity.FAULT for finding in findings)


def _worst_first(findings: Sequence[Finding]) -> tuple[Finding, ...]:
    order = (Severity.FAULT, Severity.WARNING, Severity.INFO)
    return tuple(sorted(findings, key=lambda finding: order.index(finding.severity)))


async def measure_reads(engine: Engine) -> Measured:
    """Measure reads alone: no session, no write. Raises what the engine raises."""
    return Measured(round_trip=await _timed(lambda: engine.roster(GROUP)))


async def measure(engine: Engine) -> Measured:
    """Open a session, lead a group of its own, write a small cell, and end the session. Raises what the engine raises."""
    session = await engine.open_session(await _some_ttl(engine), secrets.token_hex(16))
    try:
        member = await engine.join(session, GROUP, secrets.token_hex(16), b"")
        write = CellWrite("measured", b"x" * 64, None)
        return Measured(
            round_trip=await _timed(lambda: engine.roster(member.group)),
            renewal=await _timed(lambda: engine.renew(session)),
            commit=await _timed(lambda: engine.write_cells(GROUP, [write], None)),
            claim=await _timed(lambda: engine.claim(member)),
            has_led=isinstance(await engine.claim(member), Claimed),
            ttls=tuple([await _probe(engine, ttl) for ttl in PROBED_TTLS_S]),
        )
    finally:
        with suppress(IncumbentError):
            await release(engine, session.ref, ReleaseReason.NEVER_LED)


async def _some_ttl(engine: Engine) -> float:
    """Return a TTL that the engine grants."""
    for ttl in (SESSION_TTL_S, 10.0, 60.0, 5.0):
        if (await _probe(engine, ttl)).granted_s is not None:
            return ttl
    raise InvalidInput(
        "url", "the engine rejected every TTL that was tried, from 5 to 60 s", "correct the server's settings"
    )


async def _probe(engine: Engine, ttl: float) -> ProbedTtl:
    """Find out whether the engine grants this TTL. Raises the last attempt's error."""
    for _ in range(TRIAL_ATTEMPTS - 1):
        with suppress(EngineUnavailable, OutcomeUnknown, SessionGone):
            return await _probe_once(engine, ttl)
    return await _probe_once(engine, ttl)


async def _probe_once(engine: Engine, ttl: float) -> ProbedTtl:
    try:
        session = await engine.open_session(ttl, secrets.token_hex(16))
    except InvalidInput:
        return ProbedTtl(ttl, None)
    await release(engine, session.ref, ReleaseReason.NEVER_LED)
    return ProbedTtl(ttl, session.ttl, session.lag)


async def _timed(act: Callable[[], Awaitable[object]]) -> Spread:
    clock = BoottimeClock()
    times: list[float] = []
    for _ in range(ROUNDS):
        started_ns = clock.now_ns()
        await act()
        times.append((clock.now_ns() - started_ns) / NS_PER_S)
    times.sort()
    return Spread(times[len(times) // 2], times[-1], len(times))


def _long_ttl(examination: Examination | None) -> float:
    longest_s = math.inf if examination is None else math.floor(examination.ttl_max_s - RELEASE_DELAY_S)
    return min(LONG_TTL_S, longest_s)


def propose(measured: Measured, examination: Examination | None, least_s: float = 0.0) -> Proposal:
    """Propose the shortest TTL that suits the measured times, and compute what it means."""
    lag_s = max((probe.lag_s for probe in measured.ttls if probe.granted_s is not None), default=0.0)
    ttl_s = max(SLOW_TIMES * measured.slowest_s, LAG_TIMES * lag_s, TTL_PROPOSED_S_MIN, least_s)
    ttl_s = math.ceil(2 * ttl_s) / 2
    if examination is not None:
        ttl_s = max(ttl_s, examination.ttl_min_s)
        if examination.ttl_step_s > 0:
            ttl_s = math.ceil(ttl_s / examination.ttl_step_s - 1e-9) * examination.ttl_step_s
    commit, claim = measured.commit or measured.round_trip, measured.claim or measured.round_trip
    take_over_s = claim.median_s + measured.round_trip.median_s
    lease = round(ttl_s * NS_PER_S), round(lag_s * NS_PER_S)
    return Proposal(
        ttl_s=ttl_s,
        hold_s=hold_ns(*lease) / NS_PER_S,
        renew_every_s=ttl_s / LEADING_PARTS,
        call_timeout_s=ttl_s / FRESH_PARTS,
        release_delay_s=RELEASE_DELAY_S,
        failover_proven_s=RELEASE_DELAY_S + commit.median_s + take_over_s,
        failover_silent_min_s=ttl_s - ttl_s / LEADING_PARTS + RELEASE_DELAY_S + take_over_s,
        failover_silent_max_s=ttl_s + RELEASE_DELAY_S + take_over_s,
        survives_outage_s=outage_ns(*lease) / NS_PER_S,
        survives_stall_s=stall_ns(*lease) / NS_PER_S,
    )


def findings_of(guarantees: Guarantees, measured: Measured) -> list[Finding]:
    """Return the findings that apply to every engine."""
    found: list[Finding] = []
    for probe in measured.ttls:
        if probe.granted_s not in (None, probe.asked_s):
            words = f"a TTL of {probe.asked_s} s was granted as {probe.granted_s} s: use one that is granted exactly"
            found.append(Finding(Severity.FAULT, "ttl-changed", words))
    refused = [f"{probe.asked_s:g}" for probe in measured.ttls if probe.granted_s is None]
    if refused:
        found.append(
            Finding(
                Severity.INFO,
                "ttl-refused",
                f"TTLs of {', '.join(refused)} s are rejected by the engine; use another TTL",
            )
        )
    slowest_s = measured.slowest_s
    if slowest_s > SLOW_S:
        words = f"a response took {slowest_s:.1f} s; use a TTL of at least {SLOW_TIMES * slowest_s:.0f} s"
        found.append(Finding(Severity.WARNING, "slow-answers", words))
    weak = (
        (
            "linearizable",
            "not-linearizable",
            "two candidates may briefly both be elected; protect your writes with fencing tokens",
        ),
        (
            "fenced",
            "not-fenced",
            "the same token may be issued twice after a server failover, which a fence cannot detect; use another engine if you rely on tokens",
        ),
        (
            "survives_partition",
            "splits",
            "both sides of a network partition may elect a leader; use another engine if that must never happen",
        ),
        (
            "survives_clock_step",
            "wall-clock",
            "a jump in the server's wall clock may end or prolong sessions; let its time service adjust the clock gradually",
        ),
    )
    found += [
        Finding(Severity.WARNING, code, words) for name, code, words in weak if not getattr(guarantees, name)
    ]
    if not guarantees.survives_failover:
        words = "confirmed writes can be lost if the server is lost; use a replicated engine if they must survive that"
        found.append(Finding(Severity.INFO, "no-failover", words))
    return found
