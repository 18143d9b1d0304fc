"""The gear with a standby: its replicas are led by real elections, in a world where everything fails."""

from collections.abc import Callable

import pytest

from incumbent.errors import InvariantViolated, OutcomeUnknown, StateDiverged
from incumbent.recipes.log.follower import LogFollower
from incumbent.recipes.log.insync import InSyncSet
from incumbent.recipes.log.lineage import Lineage
from incumbent.recipes.log.messages import LogAcknowledged
from incumbent.recipes.standby import Standby
from incumbent.recipes.standby.frames import StandbyFrame
from incumbent.recipes.standby.passive import PassiveReplica
from incumbent.sim.run import run
from incumbent.sim.run_config import Gear, RunConfig
from incumbent.sim.survey import survey
from incumbent.sim.whole.standby_host import JournalStorage

SLICE = 12
"""Seeds in every `make test-all`."""


def config(seed: int, *, events: int = 5_000, plan: str = "all") -> RunConfig:
    return RunConfig(seed=seed, nodes=(3, 3, 5)[seed % 3], events=events, plan=plan, gear=Gear.STANDBY)


@pytest.mark.slow
def test_one_seed_takes_the_same_way_each_time() -> None:
    """P64 P70."""
    first, again = (run(config(3, events=1_500)) for _ in range(2))
    assert first.orders > 0
    assert first.digest == again.digest
    assert "--gear standby" in first.config.command()


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.long
def test_a_slice_of_seeds_is_clean() -> None:
    """P60 P61 P64 P69 P70 P71: no acknowledged order is lost, no place of the log has two contents, and each epoch has one leader."""
    summary = survey([config(seed) for seed in range(SLICE)], jobs=2)
    assert summary.broken == 0, [f"{v.what} replay: {v.config.command()}" for v in summary.violations]
    assert summary.totals["orders"] > 10 * SLICE
    assert summary.totals["leaderships"] > SLICE


# --- the judge can fail ------------------------------------------------------------------------------------------------


def lead_without_orders(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(InSyncSet, "may_lead", lambda *_: True)


def trust_any_cell(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Lineage, "covers", lambda *_: True)


def trust_torn_journals(monkeypatch: pytest.MonkeyPatch) -> None:
    # A restarted replica has a low priority, so it would seldom lead with its torn journal.
    monkeypatch.setattr(Standby, "_priority", lambda _: 0)
    monkeypatch.setattr(JournalStorage, "torn_bytes", property(lambda _: 0, lambda *_: None), raising=False)


def acknowledge_before_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    handle = PassiveReplica._handle

    async def acknowledge(self: PassiveReplica, frame: StandbyFrame) -> None:
        await handle(self, frame)
        self._stream.send(self._follower.acknowledgement)

    early = property(lambda follower: LogAcknowledged(follower.epoch, follower.matched))
    monkeypatch.setattr(LogFollower, "acknowledgement", early)
    monkeypatch.setattr(PassiveReplica, "_handle", acknowledge)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "plant", [lead_without_orders, acknowledge_before_the_disk, trust_any_cell, trust_torn_journals]
)
@pytest.mark.long
def test_a_planted_fault_is_found(
    monkeypatch: pytest.MonkeyPatch, plant: Callable[[pytest.MonkeyPatch], None]
) -> None:
    plant(monkeypatch)
    # OutcomeUnknown: the order that opened a client's session is lost, and the client notices it first.
    with pytest.raises((InvariantViolated, StateDiverged, OutcomeUnknown)):
        for seed in (*range(40), 156):  # few seeds reveal a trusted torn journal
            run(config(seed, plan="crashes"))
