"""The faults that a viewer of `incumbent demo --web` can inject and repair."""

import asyncio
from typing import Final

from incumbent.demo.election.nodes import DemoNodes
from incumbent.errors import InvalidInput
from incumbent.system.process_control import CONTINUE, STOP

BUTTONS: Final = ("kill", "pause", "partition", "recover")


class NodeControls:
    def __init__(self, nodes: DemoNodes) -> None:
        self._nodes = nodes
        self._partitioned: set[str] = set()
        self._lock = asyncio.Lock()

    def states(self) -> dict[str, str]:
        return {name: self._state(name) for name in self._nodes.workers}

    async def apply(self, node: str, fault: str) -> None:
        """Raises InvalidInput. A node has one fault at a time."""
        nodes = self._nodes
        if node not in nodes.workers or fault not in BUTTONS:
            fix = (
                f"use one of the nodes {', '.join(nodes.workers)} and one of the faults {', '.join(BUTTONS)}"
            )
            raise InvalidInput("node", "or fault is unknown", fix)
        async with self._lock:
            match fault, self._state(node):
                case "kill", "running":
                    nodes.kill(node)
                    await nodes.workers[node].end()
                case "pause", "running":
                    nodes.signal(node, STOP)
                case "partition", "running":
                    self._partitioned.add(node)
                case "recover", "killed":
                    await nodes.restart(node)
                case "recover", "paused":
                    nodes.signal(node, CONTINUE)
                case "recover", _:
                    self._partitioned.discard(node)
                case _, state:
                    raise InvalidInput("node", f"{node} is {state}", "recover it first")
            self._tell_cuts()

    def _state(self, name: str) -> str:
        worker = self._nodes.workers[name]
        if not worker.alive:
            return "killed"
        return "paused" if worker.stopped else "partitioned" if name in self._partitioned else "running"

    def _tell_cuts(self) -> None:
        ports = self._nodes.ports
        for name, worker in self._nodes.workers.items():
            unreachable = (ports.keys() if name in self._partitioned else self._partitioned) - {name}
            if worker.alive:
                worker.tell(" ".join(["cut", *(str(ports[other]) for other in unreachable)]))
