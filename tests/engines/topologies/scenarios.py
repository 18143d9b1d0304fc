"""What happens to replicated servers, and what must hold meanwhile. Each candidate is a real process.

A scenario requires exclusion if the engine declares the guarantee that covers it, or if the topology lists it in
`also_exclusive`. It always requires the progress rule.

The application runs through every scenario too. Its work may only overlap with an excuse, which the scenario states.
"""

import json
import math
import re
import shlex
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from functools import partial

from incumbent.check.history import HistoryEventKind as Kind
from incumbent.check.leadership import ElectionFault, judge
from incumbent.check.progress import progress_bound_ns
from incumbent.demo.election.recorder import CLOCK
from tests.engines.candidate_process import ELECTION
from tests.engines.candidates import candidates
from tests.engines.topologies.application import CLIENT, NEW, OLD, SHORT_TTL_S
from tests.engines.topologies.deployment import Deployment
from tests.engines.topologies.half_failed import sleeping, write_outage
from tests.engines.topologies.programs import Programs
from tests.engines.topologies.topology import (
    CRASH,
    DROPPED,
    EMPTIED,
    NEW_IDENTITY,
    SLEEPING,
    SLOW,
    SWITCHOVER,
)
from tests.engines.topologies.work import Bump, CutOff, Deposed, LostWrites, SlowResponses, replication_errors

PROGRAM = ("-m", "tests.engines.topologies.candidate")
BLOCKS = "tests.engines.topologies.blocks"
CHECKED = ("survives_partition", "survives_failover", "fenced")
TOKEN_FAULTS = {ElectionFault.TOKEN_NOT_RISING, ElectionFault.TOKEN_TWICE}
LOSS = "a loss of data"
"""In place of a guarantee: no engine declares that it rules out an overlap then."""
LONG_TTL_S = 12.0
"""The application's. It is shorter than the outage of a restart, and every scenario has to outlast it."""
DELAY_S, LONG_TTL_WITH_DELAY_S = 0.4 * SHORT_TTL_S, 30.0
"""Slow responses are too late for the application's short lease, and early for its long one."""
PROBLEMS_MAX = 5
TIME_LIMIT_S = 3.0


class ScenarioFailed(AssertionError):
    """The library broke a promise, as opposed to a server that didn't start."""


class Run:
    """One scenario on one topology."""

    def __init__(self, topology, servers, standing, application):
        self.topology = topology
        self.servers = servers
        self.standing = standing
        self.ttl_s = topology.ttl_s
        self.bound_s = progress_bound_ns(self.ttl_s, 0) / 1e9
        standing.log.touch()
        self.declared = set()
        self.keeps_long_blocks = False  # whether their terms must last too
        self.application = application
        self.calm_since = time.monotonic()  # the end of the latest fault

    def inflict(self, fault, *arguments):
        """Do something to the servers. Returns when that began and ended."""
        began = time.monotonic()
        fault(*arguments)
        self.calm_since = time.monotonic()
        return began, self.calm_since

    def excuse(self, excuse):
        self.application.excuses.append(excuse)

    def fail_over(self, unreplicated_since):
        began, ended = self.inflict(self.servers.fail_over)
        if "survives_failover" not in self.topology.declares:
            self.excuse(LostWrites(began, ended, unreplicated_since))

    def reunite(self, apart=OLD):
        """The process `apart` could not reach the primary since the latest fault."""
        since = self.calm_since
        self.excuse(CutOff(apart, since, self.inflict(self.servers.reunite)[1]))

    def connect(self, name):
        url = self.servers.old_url if name == OLD else self.servers.new_url
        self.standing.start(name, url)
        ready = self.standing.history.with_name(f"{name}.ready")
        self.standing.until(
            lambda: ready.exists() and ready.read_text().endswith("\n"), f"{name} didn't connect"
        )
        if name == OLD:
            guarantees = json.loads(ready.read_text())
            self.declared = {each for each in CHECKED if guarantees[each]}

    def campaign(self, name):
        self.standing.history.with_name(f"{name}.go").touch()

    def lead_and_follow(self):
        """OLD leads, and NEW waits behind it."""
        self.connect(OLD)
        self.connect(NEW)
        self.campaign(OLD)
        self.expect_work(OLD)
        self.campaign(NEW)
        for _ in range(2):
            self.standing.until_renewed()

    def works_within(self, name, seconds):
        since_ns = CLOCK.now_ns()
        while CLOCK.now_ns() < since_ns + seconds * 1e9:
            time.sleep(0.2)
            if any(e.candidate == name and e.time_ns > since_ns for e in self.standing.events(Kind.ACTING)):
                return True
        return False

    def expect_work(self, name):
        self.expect(
            self.works_within(name, self.bound_s),
            f"{name} did no work within the bound of {self.bound_s:g} s",
        )

    def expect(self, condition, problem):
        if not condition:
            failure = ScenarioFailed(f"{problem}\n{self.standing.log.read_text()[-4000:]}")
            if self.application.is_running:
                failure.add_note(
                    f"Excuses: {self.application.excuses}. No fault since {self.calm_since:.1f}."
                )
                failure.add_note(self.application.log.read_text()[-4000:])
            raise failure

    def command(self, *words):
        try:
            done = subprocess.run(
                [sys.executable, "-m", "incumbent", *words],
                capture_output=True,
                text=True,
                check=False,
                timeout=self.bound_s,
            )
        except subprocess.TimeoutExpired as error:
            raise ScenarioFailed(f"`{words[0]}` did no work within the bound: {error.stderr}") from None
        self.expect(done.returncode == 0, f"`{words[0]}` did no work: {done.stderr}")
        return done.stdout

    def cron_job(self):
        """Returns its token."""
        options = ("--ttl", str(self.ttl_s), "--wait", str(self.bound_s))
        return int(
            self.command("run", *options, self.servers.new_url, ELECTION, "--", "printenv", "INCUMBENT_TOKEN")
        )

    def bump(self, url, *, advice_in=None):
        """An operator raises the incarnation: as the manual describes, or with the command that a log recommends."""
        words = self.advice(url, advice_in) if advice_in else ("engine", "bump", url)
        period = self.inflict(self.command, *words)
        if url == self.application.urls[NEW]:
            self.excuse(Bump(*period))

    def bump_for_application(self, *, on_advice):
        """Only if it has a namespace of its own."""
        if self.application.is_running and (url := self.application.urls[NEW]) != self.servers.new_url:
            self.bump(url, advice_in=self.application.log if on_advice else None)

    def advice(self, url, log):
        def advice():
            text = log.read_text()
            found = re.findall(r"`incumbent ([^`]+(?:URL|://)[^`]*)`", text)
            if tokens := re.findall(r"term (\d+) is over", text):  # the manual says to take one from the log
                found = [each.replace("TOKEN", max(tokens, key=int)) for each in found]
            return {re.sub(r"\bURL\b", shlex.quote(url), each) for each in found if "TOKEN" not in each}

        end = time.monotonic() + 2 * self.bound_s
        while not advice() and time.monotonic() < end:
            time.sleep(0.2)
        self.expect(len(advice()) == 1, f"the log names {advice()}, instead of one command")
        return shlex.split(advice().pop())

    def hand_back(self):
        """NEW leads on the new primary. Once it is dead and OLD can reach that server, OLD must lead there."""
        self.expect_work(NEW)
        time.sleep(self.ttl_s)
        self.reunite()
        time.sleep(self.ttl_s)
        terms = self.standing.elected()
        self.standing.kill(NEW)
        self.expect_work(OLD)
        latest = self.standing.elected()[-1]
        self.expect(latest.candidate == OLD and latest != terms[0], "old still leads in its first term")

    def check(self, scenario, guarantee):
        judgement = judge(self.standing.events())
        excused = set() if "fenced" in self.declared else set(TOKEN_FAULTS)
        if guarantee and guarantee not in self.declared and scenario not in self.topology.also_exclusive:
            excused.add(ElectionFault.OVERLAP)
        problems = [f.explanation for f in judgement.findings if f.fault not in excused] + list(
            judgement.gaps
        )
        problems = problems[:PROBLEMS_MAX]
        if self.declared != self.topology.declares:
            problems.append(f"the engine declares {self.declared}")
        if self.application.is_running:
            self.standing.kill_all()
            problems += self.application.finish(self.calm_since)
            problems += self.application.lost_blocks() if self.keeps_long_blocks else []
            problems += replication_errors(self.servers)
        self.expect(not problems, "\n".join(problems))


def replacement(run, *, event):
    """Another server becomes the primary, and only NEW can reach it."""
    run.lead_and_follow()
    began, ended = run.inflict(getattr(run.servers, event))
    if event == "retire" and "retirement" in run.topology.needs_command:
        run.bump(run.servers.new_url)
        run.bump_for_application(on_advice=False)
    run.hand_back()
    if "survives_partition" not in run.topology.declares:  # the old primary can commit by itself
        run.excuse(LostWrites(began, ended, began))
        if event == "take_over":
            _, left = run.inflict(run.servers.old.disconnect)  # open connections have stayed there
            run.excuse(Deposed(OLD, began, left))
            run.excuse(CutOff(OLD, ended, left))


def lost_write(run, *, late_client=False):
    """The replica doesn't know that OLD leads. A late client connects only after the failover."""
    run.connect(OLD)
    if not late_client:
        run.connect(NEW)
    since, _ = run.inflict(run.servers.stop_replicating)
    run.campaign(OLD)
    if "survives_failover" in run.declared:
        run.works_within(OLD, run.ttl_s)  # the server may refuse to commit without its replica
    else:
        run.expect_work(OLD)
    run.fail_over(since)
    run.campaign(NEW)
    if late_client:
        run.connect(NEW)
    run.hand_back()


def lost_renewals(run):
    """On the replica, OLD's session looks expired."""
    run.lead_and_follow()
    since, _ = run.inflict(run.servers.stop_replicating)
    time.sleep(1.2 * run.ttl_s)
    run.fail_over(since)
    if "survives_failover" in run.declared:
        run.reunite()  # the order of the queue may have changed while nothing was committed
        run.standing.kill(OLD)
        run.expect_work(NEW)
    else:
        run.hand_back()


def forgetting(run, *, rounds):
    """The leader keeps its term, and the waiting candidate still learns of its end."""

    def forget(which):
        return sum(each.forget(which) for each in run.servers.balancers)

    run.lead_and_follow()
    for which in rounds:
        assert forget(which), "no connection passes a balancer"
        time.sleep(2 * run.ttl_s)
        run.expect(len(run.standing.events(Kind.ELECTED, Kind.ENDED)) == 1, "the leader lost its term")
    run.inflict(forget, rounds[-1])
    run.standing.kill(OLD)
    run.expect_work(NEW)


def restart(run):
    """The server is down for three TTLs while blocks run. Their holder is the last to reconnect, and another one dies."""
    with closing(Programs((BLOCKS, run.servers.new_url), run.standing.log)) as blocks:

        def expect(name, *outcomes):
            run.standing.until(lambda: blocks.state(name) in outcomes, f"{name} is not {outcomes}")

        def expect_attempt(name, outcome):
            expect(name, "inside", "skipped")
            run.expect(blocks.state(name) == outcome, f"{name}: {blocks.state(name)}, instead of {outcome}")

        for name, *locks in (("holder", "awaited", "quiet"), ("dead", "abandoned"), ("waiter", "awaited")):
            blocks.start(name, "hold", *locks)
            blocks.proceed(name)
            expect(name, "connected" if name == "waiter" else "inside")
        blocks.start("newcomer", "try", "quiet")
        blocks.start("cron", "try", "abandoned")
        time.sleep(run.ttl_s / 2)
        run.servers.kill()
        blocks.crash("dead")
        time.sleep(3 * run.ttl_s)
        with blocks.paused("holder"):
            run.inflict(run.servers.start)
            blocks.proceed("newcomer")
            time.sleep(run.ttl_s / 5)
        time.sleep(2.5 * run.ttl_s)
        run.expect(blocks.state("waiter") != "inside", "the waiter entered while the block was running")
        expect_attempt("newcomer", "skipped")
        blocks.proceed("cron")
        blocks.proceed("holder")
        expect_attempt("cron", "inside")
        expect("waiter", "inside")
    run.connect(OLD)
    run.campaign(OLD)
    run.expect_work(OLD)


def time_limit(run):
    """Every caller is killed with its guardian after 3 s. They get a dead holder's lock, and not a live holder's."""
    with closing(Programs((BLOCKS, run.servers.new_url), run.standing.log)) as blocks:

        def enters(name, lock):
            blocks.start(name, "hold", lock)
            blocks.proceed(name)
            run.standing.until(lambda: blocks.state(name), f"{name} didn't connect")
            end_s = time.monotonic() + TIME_LIMIT_S
            while blocks.state(name) != "inside" and time.monotonic() < end_s:
                time.sleep(0.05)
            return blocks.state(name) == "inside"

        run.expect(enters("dead", "abandoned") and enters("alive", "held"), "a free lock was not acquired")
        blocks.crash("dead")
        expiry_s = run.ttl_s + 1
        for _ in range(math.ceil(2 * expiry_s / TIME_LIMIT_S) + 2):
            has_entered = enters("caller", "abandoned")
            blocks.crash("caller")
            if has_entered:
                break
        run.expect(has_entered, "no caller with a time limit got the lock")
        for _ in range(math.ceil(expiry_s / TIME_LIMIT_S) + 1):
            run.expect(not enters("caller", "held"), "a caller entered while the block was running")
            blocks.crash("caller")
    run.connect(OLD)
    run.campaign(OLD)
    run.expect_work(OLD)


def slow_responses(run):
    """Responses to OLD are late for two of the long TTLs. It may lose its short leases, but not the long one."""
    run.lead_and_follow()
    since, _ = run.inflict(run.servers.slow_down, DELAY_S)
    time.sleep(2 * LONG_TTL_WITH_DELAY_S)  # the connections that it had may last for a while
    _, until = run.inflict(run.servers.slow_down, 0)
    run.keeps_long_blocks = run.topology.response_s_max > DELAY_S
    run.excuse(
        SlowResponses(OLD, since, until, DELAY_S) if run.keeps_long_blocks else CutOff(OLD, since, until)
    )
    run.standing.kill(NEW)
    run.expect_work(OLD)


def link_failure(run):
    """Two sites lose each other, and nobody promotes anything. Only OLD can reach the primary, and keeps its term."""
    run.lead_and_follow()
    run.inflict(run.servers.cut_link)
    time.sleep(
        2 * run.application.expiry_s
    )  # a takeover would first watch for renewals, and then wait for leases
    run.expect_work(OLD)
    run.reunite(NEW)
    run.standing.kill(OLD)
    run.expect_work(NEW)


def standby_stopped(run):
    """The only standby is down for maintenance. Processes that start meanwhile work like those that are running."""
    run.connect(OLD)
    run.campaign(OLD)
    run.expect_work(OLD)
    run.inflict(run.servers.stop_standby)
    run.expect_work(OLD)
    run.standing.kill(OLD)
    run.cron_job()
    run.campaign(NEW)
    run.connect(NEW)
    run.expect_work(NEW)


def maintenance(run, *, scenario, event):
    """A job runs before the event and after it. Unless there are only jobs, two candidates run through it."""
    tokens, needs_command = [run.cron_job()], scenario in run.topology.needs_command
    flushed = run.inflict(run.servers.flush)[0] if event == "crash" else -math.inf
    tokens.append(run.cron_job())
    only_jobs = scenario.endswith("-cron")
    if not only_jobs:
        run.lead_and_follow()
    began, ended = run.inflict(getattr(run.servers, event))
    if event in ("crash", "empty", "drop"):
        run.excuse(LostWrites(began, ended, flushed))
    elif event == "switch_over" and run.servers.switchover_loses_writes:
        run.excuse(LostWrites(began, ended, began))
    if needs_command:  # with only jobs, no process has seen the lost data, so only the manual can name it
        run.bump(run.servers.new_url, advice_in=None if only_jobs else run.standing.log)
    since_ns = CLOCK.now_ns()
    if scenario.removesuffix("-cron") in run.topology.needs_command:
        run.bump_for_application(on_advice=True)
    if only_jobs:
        tokens.append(run.cron_job())
        run.connect(OLD)
        run.campaign(OLD)
        run.expect_work(OLD)
        tokens += [each.token for each in run.standing.elected()]
    else:
        while (
            run.standing.events(Kind.ACTING)[-1].time_ns < since_ns + run.ttl_s * 1e9
        ):  # on an earlier lease
            run.expect(
                CLOCK.now_ns() < since_ns + run.bound_s * 1e9, "the candidates did no work within the bound"
            )
            time.sleep(0.2)
        for name, other in [(OLD, NEW), (NEW, OLD)]:
            if run.standing.elected()[-1].candidate == name:
                run.standing.kill(name)
                run.expect_work(other)
                run.standing.kill(other)
                break
        tokens += [*(each.token for each in run.standing.elected()), run.cron_job()]
    run.expect(tokens == sorted(set(tokens)), f"tokens did not rise: {tokens}")


EVENTS = {
    SWITCHOVER: ("switch_over", None),
    NEW_IDENTITY: ("change_identity", None),
    CRASH: ("crash", LOSS),
    EMPTIED: ("empty", LOSS),
    DROPPED: ("drop", LOSS),
}
SCENARIOS = {
    **{
        name: (partial(maintenance, scenario=name, event=event), guarantee)
        for names, (event, guarantee) in EVENTS.items()
        for name in names
    },
    "restart": (restart, None),
    "time-limit": (time_limit, None),
    "writes-rejected": (partial(write_outage, fault="rejecting_writes"), None),
    "writes-hang": (partial(write_outage, fault="delaying_writes"), None),
    "sleeping": (sleeping, None),
    "slow-responses": (slow_responses, None),
    "link-failure": (link_failure, None),
    "standby-stopped": (standby_stopped, None),
    "takeover": (partial(replacement, event="take_over"), "survives_partition"),
    "retirement": (partial(replacement, event="retire"), "survives_partition"),
    "lost-write": (lost_write, "survives_failover"),
    "lost-write-late-client": (partial(lost_write, late_client=True), "survives_failover"),
    "lost-renewals": (lost_renewals, "survives_failover"),
    "forget-all": (partial(forgetting, rounds=[slice(None)]), None),
    "forget-some": (partial(forgetting, rounds=[slice(0, None, 2), slice(1, None, 2)]), None),
}
"""Each scenario, and the guarantee that rules out an overlap in it. None: an overlap is never allowed."""


@contextmanager
def _running(topology, directory, long_ttl_s):
    (directory / "servers").mkdir()
    with (
        topology.start(directory / "servers") as servers,
        candidates(directory, topology.ttl_s, PROGRAM) as standing,
        closing(Deployment(directory, servers, long_ttl_s)) as application,
    ):
        yield Run(topology, servers, standing, application)


def play(topology, scenario, directory, *, on_a_client=False):
    """Raises ScenarioFailed."""
    steps, guarantee = SCENARIOS[scenario]
    long_ttl_s = LONG_TTL_WITH_DELAY_S if scenario in SLOW else LONG_TTL_S
    with _running(topology, directory, CLIENT if on_a_client else long_ttl_s) as run:
        if scenario not in SLEEPING:  # a server in use doesn't sleep
            problems = run.application.start()
            run.expect(not problems, f"the application did not start: {problems}")
        steps(run)
        run.check(scenario, guarantee)
