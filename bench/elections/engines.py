"""Measures elections on every engine, beside the engine's usual recipe, on the same servers in the same run.

Contenders in processes of their own. *resign*: from right before the call to the moment at which the one that waits leads. *killed*:
from right before SIGKILL of the holder to that moment, at equal TTLs; ours with a guardian and without. *turns*: acquire and
let go, again and again, alone. Servers run as they come: three for the own cluster, etcd and ZooKeeper; one PostgreSQL with durable
commits, one Redis with every write on disk; for Kubernetes the fake of incumbent.testing.
"""

import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.servers.every import EVERY, on_each

from bench.support.report import case, parser, show

ROOT: Final = Path(__file__).parents[2]
TTL_S: Final = 3.0
PHASE_S_MAX: Final = 1.0
"""Random additional wait, so that a polling recipe is hit at any point of its interval."""
SETTLE_S: Final = 0.3
"""Time for a second contender to join the queue."""
GUARDED_S: Final = 1.0
"""Time for a guardian to start, and for the holder to renew."""
ROUND_S: Final = 0.2
ROUNDS: Final = 15
WARM_S: Final = 1.0
WARM_TRIALS: Final = 2
"""Not counted."""
ALONE, GUARDED = "alone", "guarded"
RIVALS: Final = {
    "local": (),
    "cluster": (),
    "etcd": ("etcd recipe",),
    "zookeeper": ("kazoo Election",),
    "postgresql": ("lease row", "advisory lock"),
    "mysql": ("MySQL lease row",),
    "redis": ("redis-py Lock",),
    "kubernetes": ("client-go's rules",),
}
"""By engine; the first is what ours is compared with."""


class Contender:
    """A contender's process. Call `kill` at the end."""

    def __init__(
        self, recipe: str, url: str, election: str, ttl_s: float = TTL_S, prefix: Sequence[str] = ()
    ) -> None:
        words = [recipe, url, str(ttl_s), election]
        self._process = subprocess.Popen(
            [*prefix, sys.executable, "-m", "bench.support.rivals.contenders", *words],
            cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        self.pid = self._process.pid
        self.said()

    def tell(self, what: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(what + "\n")
        self._process.stdin.flush()

    def said(self) -> float:
        assert self._process.stdout is not None
        return float(self._process.stdout.readline())

    def ask(self, what: str) -> float:
        self.tell(what)
        return self.said()

    def pause(self) -> None:
        self._process.send_signal(signal.SIGSTOP)

    def kill(self) -> None:
        self._process.kill()
        with self._process:
            pass


def slug(recipe: str) -> str:
    """Each case has its own election, because the last leader of another case may still hold its lease."""
    return "".join(filter(str.isalpha, recipe.lower()))


@contextmanager
def two(recipe: str, url: str, election: str, ttl_s: float) -> Iterator[list[Contender]]:
    """The one in front leads."""
    contenders = list[Contender]()
    try:
        contenders += [Contender(recipe, url, election, ttl_s)]
        contenders += [Contender(recipe, url, election, ttl_s)]
        contenders[0].ask("acquire")
        yield contenders
    finally:
        for each in contenders:
            each.kill()


def resigned_ms(recipe: str, url: str, trials: int, ttl_s: float = TTL_S) -> list[float]:
    samples = list[float]()
    with two(recipe, url, f"resign-{slug(recipe)}", ttl_s) as contenders:
        for _ in range(trials + WARM_TRIALS):
            holder, heir = contenders
            heir.tell("acquire")
            time.sleep(SETTLE_S + random.uniform(0, PHASE_S_MAX))
            holder.tell("release")
            led_s = heir.said()
            samples.append(1e3 * (led_s - holder.said()))
            contenders.reverse()
    return samples[WARM_TRIALS:]


def killed_ms(
    recipe: str,
    url: str,
    trials: int,
    ttl_s: float = TTL_S,
    *,
    pause: bool = False,
    wait_s: float = GUARDED_S,
) -> list[float]:
    """With `pause`, the leader is stopped instead, and killed only after the failover."""
    samples = list[float]()
    election = f"{'paused' if pause else 'killed'}-{slug(recipe)}"
    with two(recipe, url, election, ttl_s) as contenders:
        for _ in range(trials):
            holder, heir = contenders
            heir.tell("acquire")
            time.sleep(wait_s + random.uniform(0, PHASE_S_MAX))
            killed_s = time.clock_gettime(time.CLOCK_MONOTONIC)
            (holder.pause if pause else holder.kill)()
            samples.append(1e3 * (heir.said() - killed_s))
            if pause:
                holder.kill()
            contenders[:] = [heir]
            contenders.append(Contender(recipe, url, election, ttl_s))
    return samples


def turns_ms(recipes: Sequence[str], url: str) -> dict[str, list[float]]:
    """The mean time of a cycle in each round. The recipes alternate, so that other load on the machine slows all alike."""
    samples: dict[str, list[float]] = {recipe: [] for recipe in recipes}
    with ExitStack() as stack:
        contenders = dict[str, Contender]()
        for recipe in recipes:
            contenders[recipe] = contender = Contender(recipe, url, "turns")
            stack.callback(contender.kill)
            contender.ask(f"turns {WARM_S}")
        for _ in range(ROUNDS):
            for recipe, contender in contenders.items():
                samples[recipe].append(1e3 / contender.ask(f"turns {ROUND_S}"))
    return samples


def measure(engine: str, url: str, trials: int) -> list[dict[str, Any]]:
    rivals = RIVALS[engine]
    recipes = [ALONE, *rivals]
    if engine == "zookeeper":
        recipes.append("one quorum write")
    # Turns first: a server on a virtual machine has compiled by then what the one resignation in a second would wait for.
    samples = {("turns", recipe): took for recipe, took in turns_ms(recipes, url).items()}
    samples |= {("resign", recipe): resigned_ms(recipe, url, 4 * trials) for recipe in (ALONE, *rivals)}
    samples |= {("killed", recipe): killed_ms(recipe, url, trials) for recipe in (GUARDED, ALONE, *rivals)}
    rows = {key: case(f"{engine} {key[0]}: {key[1]}", took) for key, took in samples.items()}
    for (what, recipe), row in rows.items():
        if what == "turns":
            row["per_s"] = round(1e3 / row["p50_ms"], 1)
        if what == "killed":
            row["ttl_ms"] = 1e3 * TTL_S
        if rivals and recipe in (ALONE, GUARDED):
            row["ours_to_rival_p50"] = round(row["p50_ms"] / rows[what, rivals[0]]["p50_ms"], 3)
    return list(rows.values())


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument(
        "--engine", action="append", choices=list(EVERY), help="only this one; may be repeated"
    )
    arguments.add_argument(
        "--trials", type=int, default=5, help="kills for each case; four times as many resignations (5)"
    )
    options = arguments.parse_args()
    rows = on_each(options.engine, partial(measure, trials=options.trials))
    show("engines", rows, as_json=options.json)


if __name__ == "__main__":
    main()
