"""One failure run of an engine: servers, candidates and a sink, faults in turn and at once, and what the judge says."""

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from incumbent.check.history import parse
from incumbent.check.progress import progress_bound_ns
from incumbent.demo.election.recorder import CLOCK, Recorder, TermRecorder
from incumbent.errors import IncumbentError
from incumbent.leadership.campaign.election_wait import BehindAnother
from tests.lines import complete_lines
from tests.servers.compiler import compiler
from tests.servers.spaces import OUTSIDE, apart
from tests.torture.engines.candidate import Candidate
from tests.torture.engines.faults import CANDIDATES, Fault, Kind, Verb, Whom, plan
from tests.torture.engines.sink import ELECTION, sink
from tests.torture.engines.standing import NAMES, Standing, standing
from tests.torture.engines.verdict import Struck, report
from tests.torture.engines.world import World
from tests.torture.engines.worlds import SETTINGS
from tests.torture.progress import ProgressLog
from tests.torture.reported import ReportedHistory

TTL_S: Final = 2.0
AT_ONCE_MAX: Final = 3
BEGUN_TIMEOUT_S: Final = 30.0
HEALED_TIMEOUT_S: Final = 30.0
"""After the last fault a candidate must lead and write within this time."""


@dataclass
class Run:
    world: World
    standing: Standing
    progress: ProgressLog
    when_calm: Callable[[], Awaitable[None]]
    struck: list[Struck] = field(default_factory=list)
    broken: list[str] = field(default_factory=list)
    notes: Counter[str] = field(default_factory=Counter)
    _calm_after: int = 0  # number of faults before the last calm period
    _busy: set[str] = field(default_factory=set)
    _asking: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def faults_until(self, end_s: float, faults: Iterator[Fault], at_least: int = 0) -> None:
        """Inject faults until `end_s`, or until `at_least` have had their turn if that takes longer.

        Returns when all of them are undone. An error in injecting or undoing one ends the run.
        """
        async with asyncio.TaskGroup() as tasks:
            running = set[asyncio.Task[None]]()
            for number, fault in enumerate(faults):
                while len(running) >= AT_ONCE_MAX:
                    _, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
                if time.monotonic() >= end_s and number >= at_least:
                    break
                await self.look_for_ended()
                victims = await self._victims(fault)
                if victims:
                    running.add(tasks.create_task(self._strike(fault, victims)))
                else:
                    self.notes[f"nobody to {fault.kind}"] += 1
                await asyncio.sleep(fault.next_s)
                if fault.next_s > fault.lasts_s:  # the plan has a calm period here
                    await asyncio.gather(*running)
                    await self._calm()

    async def _calm(self) -> None:
        """Inject nothing until work is done. The bound runs from when the servers are ready."""
        if any(one.kind.whom not in CANDIDATES for one in self.struck[self._calm_after :]):
            self.progress.note("outage")
            await self.look_for_ended()
            await self.ask(self.world.wait)
            self.progress.note("recovered")
        self._calm_after = len(self.struck)
        if await self.progress.wait_for_work():
            await self.when_calm()

    async def _victims(self, fault: Fault) -> Sequence[str]:
        """The processes for this fault. None while they are still affected by another one, except for steps of the clock."""
        holder = self.standing.history.holder
        match fault.kind.whom:
            case Whom.HOLDER:
                found: Sequence[str] = [holder or _one_of(NAMES, fault.chance)]
            case Whom.WAITING:
                found = [_one_of([name for name in NAMES if name != holder], fault.chance)]
            case Whom.LEADER:
                leader = await self.ask(self.world.leader)
                found = [leader or _one_of(self.world.members, fault.chance)]
            case Whom.MEMBER:
                found = [_one_of(self.world.members, fault.chance)]
            case _:
                found = self.world.members
        free = fault.kind.verb is Verb.STEP or not self._busy.intersection(found)
        return found if free else []

    async def _strike(self, fault: Fault, victims: Sequence[str]) -> None:
        sys.stderr.write(f"{time.strftime('%H:%M:%S')} {fault.kind}: {', '.join(victims)}\n")
        begin_ns = CLOCK.now_ns()
        # The other candidates must make progress while one is down or cut off.
        of_candidate = fault.kind.whom in CANDIDATES
        self.progress.note("stopped" if of_candidate else "outage", process=victims[0])
        if fault.kind.verb is Verb.STEP:
            await self._begin(fault, victims)
        else:
            self._busy.update(victims)
            try:
                await self._begin(fault, victims)
                await asyncio.sleep(fault.lasts_s)
                await self._end(fault.kind, victims)
            finally:
                self._busy.difference_update(victims)
        self.progress.note("continued" if of_candidate else "recovered", process=victims[0])
        self.struck.append(Struck(fault.kind, victims, begin_ns, CLOCK.now_ns()))

    async def _begin(self, fault: Fault, victims: Sequence[str]) -> None:
        verb = fault.kind.verb
        if fault.kind.whom in CANDIDATES:
            self.standing.begin(verb, victims[0], fault.step_s)
        else:
            await self.ask(lambda: self.world.begin(verb, victims, fault.step_s))

    async def _end(self, kind: Kind, victims: Sequence[str]) -> None:
        if kind.whom in CANDIDATES:
            self.standing.end(kind.verb, victims[0])
        else:
            await self.ask(lambda: self.world.end(kind.verb, victims))

    async def ask[T](self, ask: Callable[[], T]) -> T:
        """One at a time, beside the loop."""
        async with self._asking:
            return await asyncio.to_thread(ask)

    async def look_for_ended(self) -> None:
        """Candidates must not end by themselves; servers do with their own faults, which is noted."""
        for name, code in self.standing.ended().items():
            self.broken.append(f"candidate {name} ended by itself with status {code}")
        for name, code in (await self.ask(self._restart_servers)).items():
            self.notes[f"server {name} ended with status {code}"] += 1

    def _restart_servers(self) -> Mapping[str, int]:
        processes = self.world.processes
        over = {name: code for name, process in processes.items() if (code := process.poll()) is not None}
        for name in over:
            self.world.start(name)
        return over

    async def roll_call(self) -> None:
        """After healing, each candidate must be able to lead. Each leader is killed, until the last candidate has led."""
        for left in range(len(NAMES), 0, -1):
            leader = await self.until_led(HEALED_TIMEOUT_S)
            if leader is None:
                self.broken.append(f"nobody of {left} led within {HEALED_TIMEOUT_S} s after the last fault")
                return
            # The last one takes its guardian along, and so leaves a dead holder behind.
            self.standing.begin(Verb.KILL if left > 1 else Verb.CRASH, leader, 0)
            self.progress.note("killed", process=leader)

    async def short_lived_clients(self, visitor: Candidate) -> None:
        """Start one client after another, until one has worked or the bound has passed."""
        self.progress.note("available", election=ELECTION, process="cron")
        with suppress(TimeoutError):
            async with asyncio.timeout(self.progress.bound_ns / 1e9 + TTL_S):
                while True:
                    self.notes["short-lived clients"] += 1
                    with suppress(BehindAnother, IncumbentError):
                        await visitor.visit(self.world.url(0))
                        break
                    await asyncio.sleep(TTL_S / 4)
        self.progress.note("unavailable", election=ELECTION, process="cron")

    async def until_led(self, timeout_s: float) -> str | None:
        """The candidate that leads and writes from now on. None if there is none in time."""
        begin_ns = CLOCK.now_ns()
        while CLOCK.now_ns() - begin_ns < timeout_s * 1e9:
            leader, led_ns = self.standing.history.led
            if led_ns > begin_ns:
                return leader
            await asyncio.sleep(0.05)
        return None


def _one_of(names: Sequence[str], chance: float) -> str:
    return names[int(chance * len(names))]


async def run(engine: str, directory: Path, seconds: float, seed: int, faults_min: int = 0) -> dict[str, Any]:
    """Cause faults for this long, heal everything, wait for a leader, and check the history."""
    compiler()  # without one, skip before any server starts
    setting = SETTINGS[engine]
    servers = directory / "servers"
    servers.mkdir()
    history = directory / "history.jsonl"
    with (
        apart(*setting.hosts, *NAMES) as spaces,
        setting.open(servers, spaces) as world,
        sink(directory, history) as socket,
        standing(
            directory, spaces, setting.hosts or (OUTSIDE,), world.url, TTL_S, (str(socket), str(seed))
        ) as candidates,
    ):
        progress = ProgressLog(progress_bound_ns(TTL_S, 0.0), lambda: candidates.history.led[1])
        reported = ReportedHistory(world.url(0), ELECTION)
        torment = Run(world, candidates, progress, reported.sample)
        if await torment.until_led(BEGUN_TIMEOUT_S) is None:
            raise TimeoutError("nobody led before the first fault")
        for name in NAMES:
            progress.note("available", election=ELECTION, process=name)
        began = time.monotonic()
        faults = plan(seed, setting.kinds, TTL_S, setting.steps_s)
        await torment.faults_until(began + seconds, faults, faults_min)
        await torment.look_for_ended()
        progress.note("outage")
        await torment.ask(world.wait)
        progress.note("recovered")
        await torment.roll_call()
        with closing(Recorder(history)) as recorder:
            visitor = Candidate("cron", TTL_S, str(socket), str(seed), TermRecorder(recorder))
            await torment.short_lived_clients(visitor)
        lasted_s = time.monotonic() - began
        comparison = await reported.compare(parse(complete_lines(history)), candidates.steps)
    judged = report(
        sorted([*parse(complete_lines(history)), *progress.events], key=lambda event: event.time_ns),
        torment.struck,
        setting.excused,
        TTL_S,
        torment.broken,
        torment.notes,
        progress.bound_ns,
        comparison,
    )
    return {
        "engine": engine,
        "seed": seed,
        "seconds": round(lasted_s),
        **judged.as_json(),
    }
