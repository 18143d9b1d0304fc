"""The dashboard with many elections and viewers: time to appear, time to show a change, memory, and engine load.

One viewer is a real Chromium, and the others read the same event stream. Each election has a leader and a full
history. The engine is a Redis that this script starts, and its own counter of commands measures the load.
"""

import asyncio
import re
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from secrets import token_hex
from typing import Any

from tests.dashboard.processes import served, viewing
from tests.servers.browser import launched
from tests.servers.redis import Redis, redis

from bench.support import report
from incumbent import blocking
from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.leadership.state import history
from incumbent.leadership.state.member_value import member_value
from incumbent.system.clock import wall_ms

LOADING_S_MAX = 600.0
LOAD_SAMPLES = 9
WATCH_PAGE = """new MutationObserver(() => {
  const paused = document.querySelector("li.row.warning") !== null;
  if (document.querySelector("li.row")) window.appeared ??= performance.now();
  if (paused !== window.paused) [window.paused, window.changed] = [paused, Date.now()];
}).observe(document, { subtree: true, childList: true, attributes: true })"""


async def fill(url: str, count: int) -> None:
    engine = await registry.connect(url)
    try:
        session = await engine.open_session(3600, token_hex(16))
        for number in range(count):
            name, host = f"tenant-{number:05}", f"host-{number % 100}"
            _, term = await engine.stand(session, name, token_hex(16), member_value(host, b""))
            now = wall_ms()
            past = [
                history.Record(term.token - n, f"host-{n % 3}", now - n * 60_000, now - n * 60_000 + 59_000, "closed", 1000)
                for n in range(history.RECORDS_MAX - 1, 0, -1)
            ]  # fmt: skip
            records = history.encode((*past, history.Record(term.token, host, now)))
            await engine.write_cells(name, [CellWrite(history.HISTORY_CELL, records, None)], None)
    finally:
        await engine.close()


def commands_per_s(server: Redis, seconds: float) -> dict[str, int]:
    """The maximum is higher if the periodic listing of all elections falls into the measurement."""

    def total() -> int:
        return int(re.search(rb"total_commands_processed:(\d+)", server.ask("INFO", "stats"))[1])

    rates = []
    for _ in range(LOAD_SAMPLES):
        before, began = total(), time.monotonic()
        time.sleep(seconds / LOAD_SAMPLES)
        rates.append(round((total() - before) / (time.monotonic() - began)))
    return {"median": sorted(rates)[LOAD_SAMPLES // 2], "max": max(rates)}


def measure(
    stack: ExitStack, elections: int, viewers: int, trials: int, load_s: float
) -> list[dict[str, Any]]:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    server = stack.enter_context(redis(directory, persistent=False))
    url = f"{server.url()}?accept=advisory"
    asyncio.run(fill(url, elections))
    election = stack.enter_context(blocking.connect(url, guardian=False)).election(
        f"tenant-{elections // 2:05}"
    )

    began = time.monotonic()
    dashboard = stack.enter_context(served("dashboard", url))
    streams = [stack.enter_context(viewing(dashboard.url))]
    streams[0].until(
        lambda one: one.status["state"] == "live" and one.view["matches"] == elections, LOADING_S_MAX
    )
    loading_ms = (time.monotonic() - began) * 1000
    load_of_one = commands_per_s(server, load_s)
    streams += [stack.enter_context(viewing(dashboard.url)) for _ in range(viewers - 2)]

    page = stack.enter_context(launched(directory)).new_page()
    page.add_init_script(WATCH_PAGE)
    appear_ms = []
    for _ in range(trials):
        page.goto(dashboard.url)
        page.locator("li.row").first.wait_for()
        appear_ms.append(page.evaluate("window.appeared"))
    load_of_all = commands_per_s(server, load_s)

    def seen_at(stream: Any, warnings: int) -> float:
        stream.until(lambda one: one.view["counts"]["warning"] == warnings)
        return time.time()

    threads = stack.enter_context(ThreadPoolExecutor(len(streams)))
    stream_ms, page_ms = [], []
    for trial in range(trials):
        pausing = trial % 2 == 0
        seen = [threads.submit(seen_at, stream, int(pausing)) for stream in streams]
        changed = time.time()
        (election.operations.pause if pausing else election.operations.resume)()
        stream_ms.append((max(one.result() for one in seen) - changed) * 1000)
        page.locator("li.row.warning").wait_for(state="attached" if pausing else "detached")
        page_ms.append(page.evaluate("window.changed") - changed * 1000)

    peak_kib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{dashboard.process.pid}/status").read_text())[1])
    figures = {
        "server_peak_mib": round(peak_kib / 1024, 1),
        "engine_commands_per_s_one_viewer": load_of_one,
        "engine_commands_per_s_all_viewers": load_of_all,
    }
    return [
        report.case("the server starts and reads everything", [loading_ms], **figures),
        report.case("the overview appears", appear_ms),
        report.case("a change shows in the browser", page_ms),
        report.case("a change reaches all other viewers", stream_ms),
    ]


def main() -> None:
    parser = report.parser(__doc__)
    parser.add_argument("--elections", type=int, default=10_000)
    parser.add_argument("--viewers", type=int, default=50)
    parser.add_argument("--trials", type=int, default=20)
    parser.add_argument("--load-seconds", type=float, default=9.0)
    options = parser.parse_args()
    with ExitStack() as stack:
        cases = measure(stack, options.elections, options.viewers, options.trials, options.load_seconds)
    report.show("dashboard", cases, as_json=options.json)


if __name__ == "__main__":
    main()
