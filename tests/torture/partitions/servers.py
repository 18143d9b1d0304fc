"""The engines that elect the brokers' leaders: three members each, on hosts of their own."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from incumbent.errors import IncumbentError
from incumbent.voter.client.operator import Operator
from tests.net.ports import free_addresses
from tests.servers.ensemble import Ensemble as Servers
from tests.servers.process import ServerProcess
from tests.torture.engines import ensembles
from tests.torture.engines.ensembles import MEMBERS

PORT = 7000
ASK_TIMEOUT_S = 2.0


class OwnCluster(Servers):
    """Nodes of `incumbent serve`."""

    def __init__(self, directory, spaces):
        apart = {name: (spaces.addresses[name], PORT) for name in MEMBERS}
        super().__init__(apart if spaces.separate else free_addresses(*MEMBERS))
        self._directory, self._spaces = directory, spaces

    def start(self, name):
        peers = ",".join(f"{node}={host}:{port}" for node, (host, port) in self.clients.items())
        with (self._directory / f"{name}.log").open("ab") as log:
            self.processes[name] = ServerProcess(
                [
                    *self._spaces.inside(name), sys.executable, "-m", "incumbent", "serve", "--insecure",
                    "--cluster", "torture", "--node", name, "--data-dir", str(self._directory / name), "--peers", peers,
                ],
                stdout=log, stderr=log,
            )  # fmt: skip

    def leader(self):
        async def ask():
            deadline = asyncio.get_running_loop().time() + ASK_TIMEOUT_S
            return await Operator("torture", list(self.clients.values()), deadline).everyone()

        try:
            with ThreadPoolExecutor(1) as thread:  # the caller may have an event loop
                everyone = thread.submit(lambda: asyncio.run(ask())).result()
        except IncumbentError:
            return None
        serving = [
            name for name, report in everyone.items() if not isinstance(report, str) and report.get("serving")
        ]
        return serving[0] if serving else None


class ClusterWorld(ensembles.Ensemble):
    def url(self, turn):
        return super().url(turn).removesuffix("/torture")


@contextmanager
def clusters(directory, spaces):
    with OwnCluster(directory, spaces).running() as server:
        yield ClusterWorld(server, spaces, "cluster", {})


SERVERS = {"cluster": clusters, "etcd": ensembles.etcds, "zookeeper": ensembles.zookeepers}
