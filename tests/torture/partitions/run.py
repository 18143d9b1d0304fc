"""One run: messages flow, brokers and servers fail in turn and at once, and the judge reads what the clients wrote down."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from random import Random

from incumbent.demo.message_log.__main__ import BROKERS, RECOVERY_S_MAX, until_calm
from incumbent.demo.message_log.judge import judge
from incumbent.demo.message_log.load import Load
from incumbent.recipes.partition_logs import PartitionClient
from tests.servers.spaces import apart
from tests.torture.chunks import parts
from tests.torture.engines.ensembles import MEMBERS
from tests.torture.engines.faults import Verb
from tests.torture.partitions import data_faults
from tests.torture.partitions.servers import SERVERS

PORT = 7001
PAUSE_S = 0.2
"""Between two batches of a producer: so that a run is long and not only dense."""
LASTS_S = (0.2, 5.0)
"""The brokers' TTL is within."""
BETWEEN_S = (0.3, 3.0)
ROUND_S = 30.0
"""Of other faults, before each one that destroys data."""
AT_ONCE_MAX = 2
OF_BROKERS = (Verb.KILL, Verb.STOP, Verb.CUT, Verb.MUTE)
OF_SERVERS = (Verb.KILL, Verb.STOP, Verb.CUT)
ALL_BROKERS = "all brokers"


class Brokers:
    """Each on a host of its own."""

    def __init__(self, url, directory, spaces):
        self.url, self.directory, self._spaces = url, directory, spaces
        self.addresses = {name: f"{spaces.addresses[name]}:{PORT}" for name in BROKERS}
        self.processes = {}

    def start(self, name):
        command = [
            *self._spaces.inside(name), sys.executable, "-m", "incumbent.demo.processes", str(os.getpid()),
            "tests.torture.partitions.broker", self.url, name, self.addresses[name], str(self.directory / name),
        ]  # fmt: skip
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, name):
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def begin(self, verb, name):
        match verb:
            case Verb.KILL:
                self.kill(name)
            case Verb.STOP:
                self.processes[name].send_signal(signal.SIGSTOP)
            case Verb.CUT:
                self._spaces.isolate(name, cut=True)
            case Verb.MUTE:
                self._spaces.one_way(name, *(other for other in BROKERS if other != name), cut=True)

    def end(self, verb, name):
        match verb:
            case Verb.KILL:
                self.start(name)
            case Verb.STOP:
                self.processes[name].send_signal(signal.SIGCONT)
            case Verb.CUT:
                self._spaces.isolate(name, cut=False)
            case Verb.MUTE:
                self._spaces.one_way(name, *(other for other in BROKERS if other != name), cut=False)


class Run:
    def __init__(self, world, brokers, load, seed):
        self.world, self.brokers, self.load = world, brokers, load
        self.random = Random(seed)
        self.faults = Counter()
        self.broken = []
        self.pause_s = 0.0  # the longest in which a partition took nothing
        self._busy = set()

    async def rounds_until(self, end_s, client):
        while time.monotonic() < end_s and not self.broken:
            backup, fault = client.table, "the last fault"
            await self.faults_until(min(end_s, time.monotonic() + ROUND_S))
            await asyncio.to_thread(self.world.wait)
            try:
                await self._until_writing(client)
                fault = self.random.choice(data_faults.DATA_FAULTS)
                self.faults[fault] += 1
                await data_faults.strike(fault, self.brokers, client, backup, self.random.choice(BROKERS))
            except TimeoutError:
                self.broken.append(f"after {fault} not all brokers came in sync: {client.table}")

    async def _until_writing(self, client):
        """Without a new write the client's table may be from before the last fault."""
        began = time.monotonic()
        async with asyncio.timeout(RECOVERY_S_MAX):
            while any(at < began for _, at in self.load.accepted.values()):
                await asyncio.sleep(0.05)
        await until_calm(client)

    async def faults_until(self, end_s):
        running = set()
        while time.monotonic() < end_s:
            kinds = [*((verb, "broker") for verb in OF_BROKERS), *((verb, "server") for verb in OF_SERVERS)]
            verb, whom = self.random.choice([*kinds, (Verb.KILL, ALL_BROKERS)])
            if whom == ALL_BROKERS:
                victims = BROKERS
            elif whom == "broker":
                victims = self.random.choice(BROKERS)
            else:
                victims = (await asyncio.to_thread(self.world.leader) or self.random.choice(MEMBERS),)
            if not self._busy.intersection(victims):
                running.add(asyncio.create_task(self._strike(verb, whom, victims)))
            while len(running) >= AT_ONCE_MAX:
                _, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.sleep(self.random.uniform(*BETWEEN_S))
        await asyncio.gather(*running)

    async def _strike(self, verb, whom, victims):
        lasts_s = self.random.uniform(*LASTS_S)
        sys.stderr.write(
            f"{time.strftime('%H:%M:%S')} {verb} {whom} {' '.join(victims)} for {lasts_s:.1f} s\n"
        )
        self._busy.update(victims)
        self.faults[f"{verb} {whom}"] += 1
        if whom == "server":
            await asyncio.to_thread(self.world.begin, verb, victims, 0)
        else:
            for name in victims:
                self.brokers.begin(verb, name)
        await asyncio.sleep(lasts_s)
        if whom == "server":
            await asyncio.to_thread(self.world.end, verb, victims)
        else:
            for name in victims:
                self.brokers.end(verb, name)
        self._busy.difference_update(victims)

    async def watch(self):
        """Brokers must not end by themselves. Servers may: a member that was cut off, for example."""
        while True:
            await asyncio.sleep(0.2)
            for name, process in self.brokers.processes.items():
                if name not in self._busy and process.poll() is not None:
                    self.broken.append(f"broker {name} ended by itself with status {process.returncode}")
                    self.brokers.start(name)
                    break
            for name, process in tuple(self.world.processes.items()):
                if name not in self._busy and process.poll() is not None:
                    self.faults[f"server {name} ended"] += 1
                    self.world.start(name)
                    break
            now = time.monotonic()
            self.pause_s = max([self.pause_s, *(now - at for _, at in self.load.accepted.values())])


async def run(engine, directory, seconds, seed):
    """Faults for this long; then everything is healed, and read once more."""
    histories, servers, own = directory / "histories", directory / "servers", directory / "brokers"
    for path in (histories, servers, own):
        path.mkdir()
    with apart(*MEMBERS, *BROKERS) as spaces, SERVERS[engine](servers, spaces) as world:
        brokers = Brokers(world.url(0), own, spaces)
        try:
            for name in BROKERS:
                brokers.start(name)
            async with PartitionClient("message-log", brokers.addresses.values()) as client:
                await until_calm(client)
                load = Load(client, histories, seed, pause_s=PAUSE_S)
                load.start()
                torment = Run(world, brokers, load, seed)
                watching = asyncio.create_task(torment.watch())
                began = time.monotonic()
                try:
                    await torment.rounds_until(began + seconds, client)
                finally:
                    watching.cancel()
                    await load.end()
        finally:
            for name in tuple(brokers.processes):
                brokers.kill(name)
    verdict = judge(line for path in sorted(histories.iterdir()) for line in path.read_text().splitlines())
    return {
        "engine": engine,
        "seed": seed,
        "seconds": round(time.monotonic() - began),
        "faults": dict(torment.faults),
        "acknowledged": verdict.acknowledged,
        "read": verdict.read,
        "longest_pause_s": round(torment.pause_s, 2),
        "wrong": verdict.wrong,
        "broken": torment.broken,
        "clean": not verdict.wrong and not torment.broken and verdict.acknowledged > 0,
    }


def on_all_engines(seconds, seed):
    """Runs of a few minutes, on one engine after the other. Ends with the first that is not clean, and keeps what it wrote."""
    runs = []
    for at, (part, lasts_s) in enumerate(parts(seconds, seed)):
        engine = list(SERVERS)[at % len(SERVERS)]
        directory = Path(tempfile.mkdtemp(prefix=f"incumbent-{engine}-{part}-"))
        runs.append(asyncio.run(run(engine, directory, lasts_s, part)))
        sys.stderr.write(json.dumps(runs[-1]) + "\n")
        if not runs[-1]["clean"]:
            sys.stderr.write(f"what it wrote: {directory}\n")
            break
        shutil.rmtree(directory)
    return {"runs": runs, "clean": all(one["clean"] for one in runs)}
