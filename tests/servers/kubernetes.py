"""Kubernetes for other processes: the strict fake of the Lease API in a process of its own, over real HTTP, or with
INCUMBENT_TEST_KUBERNETES=1.37 a real API server.

    python -m tests.servers.kubernetes KUBECONFIG HOST

is the fake, with lists as slow as in a cluster where others write, too. Says `ready` once it serves, and serves until it is killed. Obeys lines on its standard input: `away` and `back` (the API server,
with the Leases kept), `compact`, `harm SEED` (some of the next answers are lost, late or errors) and `spare`; says `ready` after each.
"""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Final

from incumbent.testing.kubernetes import Fault, Harm, KubernetesFake
from tests.servers.apiservers import ApiServers, api_servers
from tests.servers.packages import chosen
from tests.servers.process import ServerProcess

ROOT = Path(__file__).parents[2]
FAKE: Final = "fake"
VERSION: Final = chosen("kubernetes", FAKE)
LIST_DELAY_S: Final = 0.1
"""The most that a list takes longer since Kubernetes 1.31."""
HARMED: Final = ("get", "list", "create", "update", "delete")
HARMED_TIMES: Final = 3
HARMED_AFTER_MAX: Final = 12
STATUSES: Final = (429, 500, 503)
DELAY_S_MAX: Final = 1.0


class FakeApiServer:
    def __init__(self, directory: Path, host: str) -> None:
        self.config = directory / "kubeconfig"
        command = [sys.executable, "-m", "tests.servers.kubernetes", str(self.config), host]
        self.process = ServerProcess(
            command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def wait(self) -> None:
        """For its word that it has done what it was told."""
        assert self.process.stdout is not None
        if self.process.stdout.readline() != "ready\n":
            raise TimeoutError("the fake does not serve")

    def tell(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()
        self.wait()

    def stop(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def go_on(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


@contextmanager
def kubernetes(directory: Path) -> Iterator[FakeApiServer | ApiServers]:
    """Serving; gone afterwards, with all that it kept. `config` is a kubeconfig that leads there."""
    with fake_api_server(directory) if VERSION == FAKE else api_servers(directory) as server:
        yield server


@contextmanager
def fake_api_server(directory: Path, *, host: str = "127.0.0.1") -> Iterator[FakeApiServer]:
    server = FakeApiServer(directory, host)
    try:
        server.wait()
        server.process.check_listeners()
        yield server
    finally:
        server.close()


def _harm(fake: KubernetesFake, random: Random) -> None:
    for verb in HARMED:
        for harm in Harm:
            fake.faults.append(
                Fault(
                    harm, verb, times=HARMED_TIMES, skip=random.randrange(HARMED_AFTER_MAX),
                    seconds=random.uniform(0, DELAY_S_MAX), status=random.choice(STATUSES),
                )
            )  # fmt: skip


async def _obey(fake: KubernetesFake, line: str) -> None:
    match line.split():
        case ["away"]:
            await fake.stop()
        case ["back"]:
            await fake.start()
        case ["compact"]:
            fake.compact()
        case ["harm", seed]:
            _harm(fake, Random(seed))
        case ["spare"]:
            fake.faults.clear()
        case _:
            raise ValueError(line)


async def _serve(config: Path, host: str) -> None:
    async with KubernetesFake(host=host) as fake:
        fake.list_delay_s = LIST_DELAY_S
        fake.kubeconfig(config)
        print("ready", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            await _obey(fake, line)
            print("ready", flush=True)


if __name__ == "__main__":
    asyncio.run(_serve(Path(sys.argv[1]), sys.argv[2]))
