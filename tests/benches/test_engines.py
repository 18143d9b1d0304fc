"""The benchmark of all engines runs on one of them, ours beside its recipe, and prints ratios."""

from __future__ import annotations

from pathlib import Path

import pytest
from bench import defaults, engines
from bench.engines import RIVALS

from incumbent.engines.registry import BUILT_IN
from tests.benches.scripts import printed
from tests.servers.every import EVERY


def test_no_engine_is_left_out() -> None:
    assert RIVALS.keys() == BUILT_IN.keys()


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_ours_and_the_recipe_stand_side_by_side() -> None:
    report = printed("engines.py", "--engine", "redis", "--trials", "1")
    assert report["bench"] == "engines"
    cases = {case["name"]: case for case in report["cases"]}
    assert list(cases) == [
        "redis turns: alone", "redis turns: redis-py Lock", "redis resign: alone", "redis resign: redis-py Lock",
        "redis killed: guarded", "redis killed: alone", "redis killed: redis-py Lock",
    ]  # fmt: skip
    for name, case in cases.items():
        assert 0 < case["p50_ms"] <= case["max_ms"]
        assert ("ours_to_rival_p50" in case) == ("Lock" not in name)


@pytest.mark.slow
def test_the_cycle_can_be_measured_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"WARM_S": 0.05, "ROUND_S": 0.05, "ROUNDS": 3}.items():
        monkeypatch.setattr(engines, name, value)
    with EVERY["redis"](tmp_path) as url:
        ours, lock, calls, baseline = engines.measure("redis", url, 1, cycles_only=True)
    assert (ours["name"], baseline["name"]) == ("redis turns: alone", "redis turns: redis-py Lock")
    assert (lock["name"], calls["name"]) == ("redis turns: lock", "redis turns: engine calls")
    assert ours["n"] == lock["n"] == calls["n"] == baseline["n"] == 3
    assert ours["ours_to_rival_p50"] == round(ours["p50_ms"] / baseline["p50_ms"], 3)


@pytest.mark.slow
def test_every_recipe_goes_through_the_relay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"WARM_S": 0.05, "ROUND_S": 0.05, "ROUNDS": 1}.items():
        monkeypatch.setattr(engines, name, value)
    monkeypatch.setattr("bench.relay.PINGS", 5)
    monkeypatch.setattr(engines, "delay_for", lambda wanted_s: wanted_s)  # a busy machine would shorten it
    with EVERY["redis"](tmp_path) as url:
        rows = engines.measure_distant("redis", url, 20)
    assert len(rows) == 4
    assert all(row["p50_ms"] >= 40 and row["round_trip_ms"] >= 20 for row in rows)


@pytest.mark.slow
def test_a_paused_leader_is_replaced_only_after_its_ttl(tmp_path: Path) -> None:
    with EVERY["local"](tmp_path) as url:
        (paused_ms,) = engines.killed_ms(defaults.DEFAULTS, url, 1, pause=True)
    assert paused_ms > 1e3 * defaults.TTL_S / 2
