"""One run: messages flow, brokers and servers fail in turn and at once, and the judge reads what the clients wrote down."""

import asyncio
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from random import Random

from incumbent.check.progress import progress_bound_ns
from incumbent.demo.message_log.__main__ import BROKERS, PARTITIONS, RECOVERY_S_MAX, until_calm
from incumbent.demo.message_log.broker import TTL_S
from incumbent.demo.message_log.judge import judge
from incumbent.demo.message_log.load import LAST_READ_S_MAX, Load
from incumbent.recipes.partition_logs import PartitionClient
from tests.servers.process import ServerProcess
from tests.servers.spaces import apart
from tests.torture.engines.ensembles import MEMBERS
from tests.torture.engines.faults import Verb
from tests.torture.partitions import data_faults
from tests.torture.partitions.memory import MemoryWatch
from tests.torture.partitions.servers import SERVERS

PORT = 7001
PAUSE_S = 0.2
"""Between two batches of a producer: so that a run is long and not only dense."""
LASTS_TTLS = (0.1, 2.5)
BETWEEN_S = (0.3, 3.0)
ROUND_S = 20.0
"""Of other faults, before each one that destroys data."""
AT_ONCE_MAX = 2
STALL = "stall"  # its disk
OF_BROKERS = (Verb.KILL, Verb.STOP, Verb.CUT, Verb.MUTE, STALL)
OF_SERVERS = (Verb.KILL, Verb.STOP, Verb.CUT)
ALL_BROKERS = "all brokers"


class Brokers:
    """Each on a host of its own."""

    def __init__(self, url, directory, spaces, ttl_s):
        self.ttl_s = ttl_s
        self.url, self.directory, self._spaces = url, directory, spaces
        self.addresses = {name: f"{spaces.addresses[name]}:{PORT}" for name in BROKERS}
        self.processes = {}

    def start(self, name):
        command = [
            *self._spaces.inside(name), sys.executable, "-m", "incumbent.demo.processes", str(os.getpid()),
            "tests.torture.partitions.broker", self.url, name, self.addresses[name], str(self.directory / name),
            str(self.ttl_s),
        ]  # fmt: skip
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[name] = ServerProcess(command, stdout=log, stderr=log)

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
            case _:
                (self.directory / f"{name}.stalled").touch()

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
            case _:
                (self.directory / f"{name}.stalled").unlink()

    async def until_listening(self):
        async with asyncio.timeout(RECOVERY_S_MAX):
            for name in BROKERS:
                while not await _is_listening(self._spaces.addresses[name]):
                    await asyncio.sleep(0.05)


async def _is_listening(host):
    with suppress(OSError):
        _, writer = await asyncio.open_connection(host, PORT)
        writer.close()
        return True
    return False


class Run:
    """Each round has overlapping faults, then one fault that lasts, then one that destroys data."""

    def __init__(self, world, brokers, load, seed, progress_s):
        self.world, self.brokers, self.load = world, brokers, load
        self.random = Random(seed)
        self.faults = Counter()
        self.broken = []
        self.stalls = []  # violations of the progress rule
        self.resumed_s = {}  # fault -> the longest time until all partitions accepted writes again
        self.pause_s = 0.0  # the longest in which a partition took nothing
        self.memory = MemoryWatch()
        self._progress_s = progress_s
        self._spared = ""  # the broker that is no longer killed, so that a leak would show
        self._busy = set()

    async def rounds_until(self, end_s, client, data, kinds):
        half_s = (time.monotonic() + end_s) / 2
        lasting, destructive = self._in_turn(OF_BROKERS), self._in_turn(kinds)
        while time.monotonic() < end_s and not self.broken:
            if time.monotonic() > half_s and not self._spared:
                self._spared, destructive = BROKERS[0], self._in_turn(data_faults.OF_A_DISK)
            fault, victim = next(destructive), self.random.choice(BROKERS.replace(self._spared, ""))
            step = "a backup"
            try:
                await data.back_up(fault, victim)
                step = "overlapping faults"
                await self.faults_until(min(end_s, time.monotonic() + ROUND_S))
                await self._until_healed(client, step)
                if time.monotonic() < end_s:
                    step = f"lasting {(verb := next(lasting))}"
                    await self._outlast(client, verb, step)
                step = fault
                self._note(fault, victim)
                self._busy.update(MEMBERS if fault in data_faults.OF_THE_ENGINE else ())
                await data.strike(fault, victim)
                self._busy.clear()
                await self._until_healed(client, "a data fault")
            except TimeoutError:
                self.broken.append(f"the brokers did not recover from {step}: {client.table}")

    def _in_turn(self, kinds):
        """Every kind comes once before any comes again."""
        random = Random(self.random.random())
        return chain.from_iterable(random.sample(kinds, len(kinds)) for _ in count())

    def _note(self, fault, detail):
        self.faults[fault] += 1
        sys.stderr.write(f"{time.strftime('%H:%M:%S')} {fault} {detail}\n")

    async def _outlast(self, client, verb, fault):
        """The other brokers have to take over while the fault lasts."""
        name = self.random.choice(BROKERS.replace(self._spared, "") if verb == Verb.KILL else BROKERS)
        epochs = {
            number: state.epoch for number in PARTITIONS if (state := client.table.at(number)).leader == name
        }
        self._note(fault, name)
        self.brokers.begin(verb, name)
        try:
            await self.until_writing(fault, epochs)
        finally:
            self.brokers.end(verb, name)
        await self._until_healed(client, "a lasting fault")

    async def _until_healed(self, client, faults):
        await asyncio.to_thread(self.world.wait)
        await self.brokers.until_listening()
        # Without a new write the client's table may be from before the last fault.
        await self.until_writing(f"the end of {faults}", {})
        await until_calm(client)

    async def until_writing(self, fault, epochs):
        """The progress rule: all partitions accept a write in time, those in `epochs` in a later epoch."""
        began, accepted = time.monotonic(), self.load.accepted
        async with asyncio.timeout(RECOVERY_S_MAX):
            while any(accepted.get(number, (0, 0))[0] <= epoch for number, epoch in epochs.items()):
                await asyncio.sleep(0.02)
            moved = time.monotonic()  # an earlier acknowledgement may be of a write from before the fault
            while any(accepted.get(number, (0, 0))[1] < moved for number in PARTITIONS):
                await asyncio.sleep(0.02)
        took_s = time.monotonic() - began
        self.resumed_s[fault] = max(round(took_s, 1), self.resumed_s.get(fault, 0))
        if took_s > self._progress_s:
            self.stalls.append(f"a partition accepted no write for {took_s:.1f} s after {fault}")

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
            is_spared = verb == Verb.KILL and self._spared in tuple(victims)
            if not is_spared and not self._busy.intersection(victims):
                running.add(asyncio.create_task(self._strike(verb, whom, victims)))
            while len(running) >= AT_ONCE_MAX:
                _, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.sleep(self.random.uniform(*BETWEEN_S))
        await asyncio.gather(*running)

    async def _strike(self, verb, whom, victims):
        lasts_s = self.brokers.ttl_s * self.random.uniform(*LASTS_TTLS)
        self._note(f"{verb} {whom}", f"{' '.join(victims)} for {lasts_s:.1f} s")
        self._busy.update(victims)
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
                if process.returncode is None:
                    self.memory.sample(process.pid, is_steady=name == self._spared)
            for name, process in tuple(self.world.processes.items()):
                if name not in self._busy and process.poll() is not None:
                    self.faults[f"server {name} ended"] += 1
                    self.world.start(name)
                    break
            now = time.monotonic()
            self.pause_s = max([self.pause_s, *(now - at for _, at in self.load.accepted.values())])


async def run(engine, directory, seconds, seed, *, ttl_s=TTL_S, kinds=data_faults.ALL, progress_s=None):
    """Faults for this long; then everything is healed, and read once more."""
    progress_s = progress_s or progress_bound_ns(ttl_s, 0.0) / 1e9
    histories, servers, own = directory / "histories", directory / "servers", directory / "brokers"
    for path in (histories, servers, own):
        path.mkdir()
    with apart(*MEMBERS, *BROKERS) as spaces, SERVERS[engine](servers, spaces) as world:
        brokers = Brokers(world.url(0), own, spaces, ttl_s)
        if set(kinds).intersection(data_faults.OF_THE_ENGINE):
            data_faults.back_up_engine(world, servers, "empty")
        try:
            for name in BROKERS:
                brokers.start(name)
            async with PartitionClient("message-log", brokers.addresses.values()) as client:
                await until_calm(client)
                for process in brokers.processes.values():
                    process.check_listeners()
                load = Load(client, histories, seed, pause_s=PAUSE_S)
                load.start()
                torment = Run(world, brokers, load, seed, progress_s)
                data = data_faults.DataFaults(world, servers, brokers, client)
                watching = asyncio.create_task(torment.watch())
                began = time.monotonic()
                try:
                    await torment.rounds_until(began + seconds, client, data, kinds)
                finally:
                    watching.cancel()
                    lasted_s = time.monotonic() - began
                    await load.end(LAST_READ_S_MAX + seconds / 10)
        finally:
            for name in tuple(brokers.processes):
                brokers.kill(name)
    verdict = judge(line for path in sorted(histories.iterdir()) for line in path.read_text().splitlines())
    broken = [*torment.broken, *torment.stalls, *torment.memory.problems()]
    return {
        "engine": engine,
        "seed": seed,
        "ttl_s": ttl_s,
        "seconds": round(lasted_s),
        "faults": dict(torment.faults),
        "acknowledged": verdict.acknowledged,
        "read": verdict.read,
        "longest_pause_s": round(torment.pause_s, 2),
        "resumed_s": torment.resumed_s,
        "peak_mib": round(torment.memory.peak_mib),
        "steady_mib": torment.memory.quarters(),
        "wrong": verdict.wrong,
        "broken": broken,
        "clean": not verdict.wrong and not broken and verdict.acknowledged > 0,
    }


def on_engines(engines, ttl_s, seconds, seed):
    """Divides the time among the engines. Stops at the first run that is not clean, and keeps its files."""
    runs, lasts_s = [], seconds / len(engines)
    for part, engine in enumerate(engines, seed):
        directory = Path(tempfile.mkdtemp(prefix=f"incumbent-{engine}-{part}-"))
        runs.append(asyncio.run(run(engine, directory, lasts_s, part, ttl_s=ttl_s)))
        sys.stderr.write(json.dumps(runs[-1]) + "\n")
        if not runs[-1]["clean"]:
            sys.stderr.write(f"what it wrote: {directory}\n")
            break
        shutil.rmtree(directory)
    return {"runs": runs, "clean": all(one["clean"] for one in runs)}
