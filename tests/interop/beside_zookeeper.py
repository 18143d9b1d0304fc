"""ZooKeeper: kazoo's `Election`, and Curator's `LeaderSelector` and `InterProcessMutex`, beside ours."""

import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.engines.zookeeper.service import PATIENT
from tests.interop import programs
from tests.interop.candidates import Foreign, Ours
from tests.interop.election import PATIENCE_S, Election, History, told, until
from tests.interop.ours import ELECTION
from tests.interop.relay import Relay
from tests.servers.zookeeper import zookeeper

TTL_S: Final = 2
PATH: Final = f"/app/{ELECTION}"
SHARED: Final = ("LeaderSelector", "InterProcessMutex")
JVM: Final = (
    "-Xmx64m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
)


def kazoo(relay: Relay, name: str) -> list[str]:
    return [sys.executable, "-m", "tests.interop.kazoo_candidate", relay.hosts, PATH, name, str(TTL_S)]


def curator(recipe: str, relay: Relay, name: str) -> list[str]:
    words = ["Candidate", recipe, relay.hosts, PATH, name, str(TTL_S * 1000)]
    return ["java", *JVM, "-cp", programs.curator(), *words]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("layout", ["kazoo", "curator"])
def test_ours_share_an_election(layout: str, tmp_path: Path, record_property) -> None:
    if layout == "curator":
        programs.curator()
    history, servers = tmp_path / "history.jsonl", tmp_path / "servers"
    servers.mkdir()

    def url(relay: Relay) -> str:
        return f"zookeeper://{relay.hosts}/app?layout={layout}"

    with zookeeper(servers, 3, *PATIENT) as ensemble:
        members = ensemble.clients.values()
        theirs = {
            "kazoo": [("kazoo Election", kazoo)] * 2,
            "curator": [(f"Curator {recipe}", partial(curator, recipe)) for recipe in SHARED],
        }[layout]
        everybody = [
            Ours("ours-1", url, TTL_S, Relay(members), history, guardian=True),
            Ours("ours-2", url, TTL_S, Relay(members), history),
            *(
                Foreign(kind, f"theirs-{number}", command, Relay(members), history)
                for number, (kind, command) in enumerate(theirs)
            ),
        ]
        verdict = Election(everybody, history, TTL_S).run()
    record_property("beside", told(everybody, verdict))
    assert verdict.faults == []


@pytest.mark.timeout(120)
def test_a_leader_latch_is_refused(tmp_path: Path) -> None:
    """Curator's `LeaderLatch` looks only at nodes of its own recipe, so it leads whoever else does. Ours lead beside none."""
    programs.curator()
    path, servers = tmp_path / "history.jsonl", tmp_path / "servers"
    servers.mkdir()
    history = History(path)

    def url(relay: Relay) -> str:
        return f"zookeeper://{relay.hosts}/app?layout=curator"

    def leads(name: str) -> bool:
        leader = history.leader()
        return leader is not None and leader.candidate == name

    with zookeeper(servers, 3, *PATIENT) as ensemble, ExitStack() as stack:
        members = ensemble.clients.values()
        ours = Ours("ours", url, TTL_S, Relay(members), path)
        latch = Foreign("Curator LeaderLatch", "latch", partial(curator, "LeaderLatch"), Relay(members), path)
        for each in (ours, latch):
            stack.callback(each.close)
            each.start()
            assert until(partial(leads, each.name), PATIENCE_S), each.said()
        term = next(event for event in history.events() if event.candidate == "ours")
        assert until(lambda: history.is_over(term), TTL_S), ours.said()
        late = Ours("late", url, TTL_S, Relay(members), path)
        stack.callback(late.close)
        late.start()
        assert late.wait(PATIENCE_S) != 0
        assert "Unsupported" in late.said()
        assert leads("latch")
