"""Three nodes as if on hosts of their own: each in a network namespace, on a file system of its own, with its own wall clock.

Without root they share the network and the file system. `close` removes everything.
"""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from incumbent.ids import DEFAULT_PROTOCOL
from tests.net.ports import free_addresses
from tests.servers import janitor
from tests.servers.compiler import build_library
from tests.servers.process import ServerProcess
from tests.servers.spaces import hosts_for, run

NAMES: Final = "abc"
PORT: Final = 7000
DISK_MIB: Final = 192
FAULTS: Final = Path(__file__).parents[1] / "storage" / "faults.c"


class Hosts:
    def __init__(self, directory: Path, protocol: str = DEFAULT_PROTOCOL) -> None:
        self._protocol = protocol
        self._spaces = hosts_for(NAMES)
        self._directory = directory
        self._library = directory / "faults.so"
        self.processes: dict[str, ServerProcess] = {}
        self._cancels = list[janitor.Cancel]()
        self.addresses = {name: (host, PORT) for name, host in self._spaces.addresses.items()}
        self.impossible: tuple[str, ...] = ()  # the faults that cannot be injected
        if not self._spaces.separate:
            self.addresses = free_addresses(*NAMES)
            self.impossible = ("isolate", "one_way", "full_disk")

    # --- making and unmaking ---------------------------------------------------------------------------------------

    def make(self) -> None:
        build_library(FAULTS, self._library)
        self._spaces.make()
        for name in NAMES:
            disk = self.disk(name)
            disk.mkdir()
            if self._spaces.separate:
                run("mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "none", str(disk))
                self._cancels.append(janitor.run_at_exit("umount", "--lazy", disk))
            self._clock(name).write_bytes(bytes(8))

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)
        self._spaces.close()
        for name in NAMES:
            subprocess.run(("umount", str(self.disk(name))), capture_output=True, check=False)
        for cancel in self._cancels:
            cancel()

    # --- processes -------------------------------------------------------------------------------------------------

    def start(self, name: str) -> None:
        peers = ",".join(f"{n}={host}:{port}" for n, (host, port) in self.addresses.items())
        environment = {
            **os.environ,
            "LD_PRELOAD": str(self._library),
            "FAULTS_ON_SIGUSR2": "1",
            "FAULTS_CLOCK_STEP": str(self._clock(name)),
        }
        command = [
            *self._spaces.inside(name), sys.executable, "-m", "incumbent", "serve", "--insecure",
            "--cluster", "torture", "--node", name, "--data-dir", str(self.disk(name) / "data"),
            "--peers", peers, "--snapshot-entries", "2000", "--protocol", self._protocol,
        ]  # fmt: skip
        with self.log(name).open("ab") as log:
            self.processes[name] = ServerProcess(command, stdout=log, stderr=log, env=environment)

    def log(self, name: str) -> Path:
        return self._directory / f"{name}.log"

    def signal(self, name: str, number: signal.Signals) -> None:
        self.processes[name].send_signal(number)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def stop(self, name: str) -> int:
        process = self.processes.pop(name)
        process.terminate()
        return process.wait(30)

    def ended(self) -> list[str]:
        """The hosts whose process ended by itself. The caller starts them again."""
        over = [name for name, process in self.processes.items() if process.poll() is not None]
        for name in over:
            del self.processes[name]
        return over

    # --- faults ----------------------------------------------------------------------------------------------------

    def isolate(self, name: str, *, cut: bool) -> None:
        self._spaces.isolate(name, cut=cut)

    def one_way(self, sender: str, receiver: str, *, cut: bool) -> None:
        self._spaces.one_way(sender, receiver, cut=cut)

    def fill(self, name: str) -> None:
        ballast = self.disk(name) / "ballast"
        with ballast.open("ab") as file:
            free = shutil.disk_usage(self.disk(name)).free
            if free > 0:
                os.posix_fallocate(file.fileno(), 0, free)

    def make_room(self, name: str) -> None:
        (self.disk(name) / "ballast").unlink(missing_ok=True)

    def break_disk(self, name: str) -> None:
        """The next write or sync fails with EIO."""
        self.signal(name, signal.SIGUSR2)

    def step_clock(self, name: str, seconds: int) -> None:
        """The wall clock's; the suspend-aware one never steps."""
        with self._clock(name).open("r+b") as file:  # it is mapped there, so it must stay the same file
            file.write(seconds.to_bytes(8, "little", signed=True))

    def disk(self, name: str) -> Path:
        return self._directory / f"disk-{name}"

    def _clock(self, name: str) -> Path:
        return self._directory / f"clock-{name}"
