"""One process of a fleet of `bench.locks.support.fleet_parts`: workers that each lock another order, and work under the lock."""

import asyncio
import gc
import logging
import os
import random
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Final, NamedTuple

import incumbent
from bench.locks.support.client import new_name
from bench.support.rivals.locks import LOCKS, OURS

SCHEDULE: Final = "hourly"
CONNECTING_MAX: Final = 5
"""Workers of one process that connect at the same time."""
JOIN_S_MAX: Final = 60.0
RETRY_S: Final = 0.1
COUNT_EVERY_S: Final = 1.0
START_S_EACH: Final = 0.2
"""Workers start one by one, as in a rolling deployment. Each reads the schedule's queue, which would overload two cores."""


@dataclass(frozen=True)
class Load:
    hold_s: float = 0.2
    pause_s: float = 0.1
    slots: int = 0
    """If set, our workers share one semaphore. No usual lock has one, so a baseline still locks new names."""

    @property
    def period_s(self) -> float:
        return self.hold_s + self.pause_s


class Event(NamedTuple):
    """A lock was released, a call raised, or a warning was logged."""

    at_s: float
    error: str | None = None


class WarningLog(logging.Handler):
    """An overloaded fleet would print hundreds of warnings."""

    def __init__(self, events: list[Event]) -> None:
        super().__init__(logging.WARNING)
        self._events = events

    def emit(self, record: logging.LogRecord) -> None:
        self._events.append(Event(time.monotonic(), record.getMessage()))


class Workers:
    """Each has a thread, and a `Client` or a baseline's connection of its own, as if it were a process."""

    def __init__(self, kind: str, url: str, count: int) -> None:
        self._kind = kind
        self._url = url
        self._events = list[Event]()
        logging.root.addHandler(WarningLog(self._events))
        self._schedules = list[Future[None]]()
        with ThreadPoolExecutor(CONNECTING_MAX) as pool:
            self._workers = list(pool.map(self._connect, range(count)))

    def _connect(self, _: int) -> object:
        # Without guardians, which would be 300 more processes, and do nothing for a lock.
        worker = (
            incumbent.Client(self._url, guardian=False)
            if self._kind == OURS
            else LOCKS[self._kind](self._url)
        )
        with _lock(worker, 0):
            return worker

    def campaign(self, fleet_size: int) -> None:
        """Make each worker a candidate for the schedule, and wait for those of the other processes."""
        loop = asyncio.new_event_loop()
        threading.Thread(target=loop.run_forever, daemon=True).start()
        for client in self._workers:
            run = client.schedule(SCHEDULE, every="1h").run_async(_job)
            self._schedules.append(asyncio.run_coroutine_threadsafe(run, loop))
            time.sleep(START_S_EACH)
        election = self._workers[0].election(f"schedule/{SCHEDULE}")
        deadline_s = time.monotonic() + JOIN_S_MAX
        while (joined := _count_candidates(election)) < fleet_size:
            self._check_schedules()
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"only {joined} workers joined the schedule within {JOIN_S_MAX:g} s")
            time.sleep(COUNT_EVERY_S)

    def start(self, load: Load) -> None:
        gc.freeze()  # collecting the objects of many workers would stop them all at once
        for worker in self._workers:
            threading.Thread(target=self._work, args=(worker, load), daemon=True).start()

    def events(self) -> list[Event]:
        self._check_schedules()
        return list(self._events)

    def close(self) -> None:
        """The server is discarded too, so the workers needn't leave."""
        os._exit(0)

    def _check_schedules(self) -> None:
        for schedule in self._schedules:
            if schedule.done():
                schedule.result()

    def _work(self, worker: object, load: Load) -> None:
        time.sleep(random.uniform(0, load.period_s))
        while True:
            try:
                with _lock(worker, load.slots):
                    _sleep(load.hold_s)
            except Exception as error:  # each driver has its own errors
                self._events.append(Event(time.monotonic(), repr(error)))
                time.sleep(RETRY_S)
            else:
                self._events.append(Event(time.monotonic()))
            _sleep(load.pause_s)


def _count_candidates(election: incumbent.blocking.Election) -> int:
    try:
        return len(election.candidates())
    except incumbent.EngineUnavailable:
        return 0


def _lock(worker: object, slots: int) -> AbstractContextManager[object]:
    if not isinstance(worker, incumbent.Client):
        return worker.hold(new_name())
    return worker.semaphore("shared", slots) if slots else worker.lock(new_name())


def _sleep(seconds: float) -> None:
    if seconds:  # even `sleep(0)` would add a system call to an empty block
        time.sleep(seconds)


async def _job(_tick: object, _term: object) -> None:
    pass
