"""The incidents: what happens, what `why` must then say, and which alerts must fire."""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from tests.incidents.alerts import scrapes_in
from tests.incidents.candidate import Behaviour
from tests.incidents.comparison import Comparison
from tests.incidents.observers import EXPORTERS, WORKERS
from tests.incidents.scene import Scene
from tests.incidents.truth import Truth
from tests.incidents.views import Scrape
from tests.torture.engines.world import World

REPEATS = 3
"""What the alerts and `why` call repeatedly."""


def no_fault(scene: Scene) -> None:
    scene.scrapes(scrapes_in(minutes=5.5))  # the longest that an alert on elections waits


def handovers(scene: Scene) -> None:
    for verb in ("handover", "resign", "handover", "handover"):
        scene.command(verb)
        scene.worker()
        scene.until_exported("ab")
        scene.scrapes(2)
    scene.until_views(("status", "why", "list", "dashboard"), lambda sample: sample.healthy, "healthy views")


def idle_job(scene: Scene) -> None:
    scene.behave(Behaviour.FINISH)
    scene.until_exported("")
    scene.until_views(("why", "list", "dashboard"), lambda sample: sample.healthy, "views of an idle job")
    scene.scrapes(scrapes_in(minutes=1.5))
    scene.behave(Behaviour.WORK)


def kills(scene: Scene) -> None:
    scene.kill(scene.worker())
    scene.until_recovered()
    scene.kill(scene.worker())
    scene.stall()
    scene.start("a")


def pauses(scene: Scene) -> None:
    for _ in range(REPEATS):
        leader = scene.worker()
        scene.pause(leader)
        scene.until_recovered()
        scene.resume(leader)
        scene.until_exported("ab")


def only_candidate_paused(scene: Scene) -> None:
    scene.pause("a")
    scene.stall()
    scene.start("b")
    scene.until_recovered()
    scene.resume("a")
    scene.until_exported("ab")


def outage(scene: Scene) -> None:
    with scene.outage():
        scene.stall()
        scene.scrapes(scrapes_in(minutes=0.5))


def hang(scene: Scene) -> None:
    leader = scene.worker()
    scene.behave(Behaviour.HANG)
    advice = scene.stall().statements.get("stuck")
    scene.scrapes(scrapes_in(minutes=0.5))
    scene.behave(Behaviour.WORK)
    if advice is None:  # the comparison reports it
        scene.kill(leader)
    else:
        scene.follow_advice(advice)


def crash_loop(scene: Scene) -> None:
    scene.behave(Behaviour.RAISE)
    scene.terms(REPEATS + 1)
    scene.stall()
    scene.behave(Behaviour.WORK)


def restart_loop(scene: Scene) -> None:
    scene.behave(Behaviour.DIE)
    for _ in range(REPEATS):
        scene.terms(1)
        scene.note_fault()  # until they count as a loop, each death is a fault with a failover of its own
    scene.stall()
    scene.behave(Behaviour.WORK)


@dataclass(frozen=True)
class Incident:
    play: Callable[[Scene], None]
    causes: Collection[str] | None = ()
    """`why` must report one of these while nobody works."""
    alert: str | None = None
    is_fault: bool = True
    candidates: str = "ab"
    progress_timeout_s: float = 0
    exporters: Collection[str] = EXPORTERS
    """Those for which the alerts must be right."""


INCIDENTS = {
    incident.play.__name__: incident
    for incident in (
        Incident(no_fault, is_fault=False),
        Incident(handovers, is_fault=False),
        # A listener is not told of campaigns, so a `Board` can't tell an idle job from one that waits.
        Incident(idle_job, causes=None, is_fault=False, exporters=["collector"]),
        Incident(kills, ["no_candidates"]),
        Incident(pauses, alert="IncumbentLeadershipLostRepeatedly"),
        Incident(only_candidate_paused, ["no_candidates", "silent"], candidates="a"),
        Incident(outage, ["engine"], "IncumbentNoLeader"),
        Incident(hang, ["stuck"], "IncumbentNoLeader", progress_timeout_s=1.5),
        Incident(crash_loop, ["failing"], "IncumbentWorkFailsRepeatedly"),
        Incident(restart_loop, ["failing"], "IncumbentRestartsRepeatedly", candidates="a"),
    )
}


@dataclass(frozen=True)
class Recording:
    truth: Truth
    comparison: Comparison
    rounds: list[list[Scrape]]


def record(incident: Incident, world: World, directory: Path, *, as_workers: bool = False) -> Recording:
    """Play the incident until the election has recovered, and compare all samples with the truth."""
    scene = Scene(
        world,
        directory,
        ttl_s=2 if incident.is_fault else 5,  # the ZooKeeper of these tests allows at most 6 s
        progress_timeout_s=incident.progress_timeout_s,
        as_workers=as_workers,
    )
    with scene.running(incident.candidates):
        incident.play(scene)
        scene.until_recovered()
        scene.scrapes(2)
    scene.candidates.check()
    truth, rounds = scene.truth(), scene.observers.rounds
    comparison = Comparison(truth).add_samples(scene.observers.samples, incident.causes)
    # A server counts a paused or dead worker as leading, as docs/operations/monitoring.md says.
    comparison.add_scrapes(scrape for scrapes in rounds for scrape in scrapes if scrape.exporter != WORKERS)
    return Recording(truth, comparison, rounds)
