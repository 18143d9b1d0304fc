"""Lets a worker of the demo lose its connections to chosen ports, so a partition needs no root."""

import asyncio
import errno
from collections.abc import Collection
from typing import Any


class PartitionableLoop(asyncio.SelectorEventLoop):
    """Controls outgoing connections only. To separate two workers, cut each one from the other."""

    def __init__(self) -> None:
        super().__init__()
        self._cut_ports: Collection[int] = ()
        self._dialled: dict[asyncio.Transport, int] = {}

    def cut(self, ports: Collection[int]) -> None:
        """Make exactly these ports unreachable."""
        self._cut_ports = ports
        self._dialled = {each: port for each, port in self._dialled.items() if not each.is_closing()}
        for transport, port in self._dialled.items():
            if port in ports:
                transport.abort()

    async def create_connection(
        self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        if port in self._cut_ports:
            raise OSError(errno.EHOSTUNREACH, "the demo has partitioned the network")
        transport, protocol = await super().create_connection(protocol_factory, host, port, **options)
        self._dialled[transport] = port
        self.cut(self._cut_ports)  # the partition may have begun meanwhile
        return transport, protocol
