"""Measures failover with the default settings on every engine, next to the engine's usual recipe.

A sample lasts from right before the leader resigns, is killed or is paused, until the waiting process leads. `defaults`
passes no option but the TTL; `guarded` adds `fenced=True`. The recipes use the same TTL.
"""

from functools import partial
from typing import Any, Final

from tests.servers.every import EVERY, on_each

from bench.elections.engines import GUARDED, RIVALS, killed_ms, resigned_ms
from bench.support.report import case, parser, show

DEFAULTS: Final = "defaults"
TTL_S: Final = 5.0  # the default would only lengthen each wait for an expiry


def measure(engine: str, url: str, trials: int) -> list[dict[str, Any]]:
    recipes = (DEFAULTS, *RIVALS[engine])
    samples = {("resigned", recipe): resigned_ms(recipe, url, trials, TTL_S) for recipe in recipes}
    samples |= {("killed", recipe): killed_ms(recipe, url, trials, TTL_S) for recipe in (GUARDED, *recipes)}
    samples["paused", DEFAULTS] = killed_ms(DEFAULTS, url, trials, TTL_S, pause=True)
    rows = {key: case(f"{engine} {key[0]}: {key[1]}", took) for key, took in samples.items()}
    for (what, recipe), row in rows.items():
        if RIVALS[engine] and what != "paused" and recipe in (DEFAULTS, GUARDED):
            row["ours_to_rival_p50"] = round(row["p50_ms"] / rows[what, RIVALS[engine][0]]["p50_ms"], 3)
    return list(rows.values())


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument(
        "--engine", action="append", choices=list(EVERY), help="only this one; may be repeated"
    )
    arguments.add_argument("--trials", type=int, default=5, help="samples of each case (5)")
    options = arguments.parse_args()
    rows = on_each(options.engine, partial(measure, trials=options.trials))
    show("defaults", rows, as_json=options.json)


if __name__ == "__main__":
    main()
