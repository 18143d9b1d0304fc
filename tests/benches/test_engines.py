"""The benchmark of all engines runs on one of them, ours beside its recipe, and prints ratios."""

from pathlib import Path

import pytest
from bench.elections import defaults, engines
from bench.elections.engines import RIVALS

from incumbent.engines.registry import BUILT_IN
from tests.benches.scripts import printed
from tests.servers.every import EVERY


def test_no_engine_is_left_out() -> None:
    assert RIVALS.keys() == BUILT_IN.keys()


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_ours_and_the_recipe_stand_side_by_side() -> None:
    report = printed("bench.elections.engines", "--engine", "redis", "--trials", "1")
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
def test_a_paused_leader_is_replaced_only_after_its_ttl(tmp_path: Path) -> None:
    with EVERY["local"](tmp_path) as url:
        (paused_ms,) = engines.killed_ms(defaults.DEFAULTS, url, 1, defaults.TTL_S, pause=True)
    assert paused_ms > 1e3 * defaults.TTL_S / 2
