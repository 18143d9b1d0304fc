"""One address for a server. It can be pointed at another server, delay responses, and silently forget connections."""

import asyncio
import socket
import threading
from collections import deque
from contextlib import contextmanager, suppress
from itertools import cycle

HOST = "127.0.0.1"
READ_BYTES = 1 << 16


class Balancer:
    """Runs in a thread of its own. Assign `server` to send new connections elsewhere; open ones stay."""

    def __init__(self, server, address=(HOST, 0)):
        self.server = server
        self.delay_s = 0  # of each response from now on
        self._connections = []  # the writers of each open connection, oldest first
        self._forgotten = []
        self._clients = {}  # the task that serves each accepted socket
        # An asyncio server leaks a connection that it has just accepted when it is closed.
        self._listener = socket.create_server(address)
        self._listener.setblocking(False)
        self.address = self._listener.getsockname()
        self._loop = asyncio.SelectorEventLoop()
        self._loop.add_reader(self._listener, self._accept)
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    @property
    def host(self):
        """As it is written in a URL."""
        return "{}:{}".format(*self.address)

    def forget(self, which=slice(None)):
        """Drop everything on these open connections, even their end. Returns how many there were."""

        async def forget():
            chosen = self._connections[which]
            del self._connections[which]
            self._forgotten += chosen
            return len(chosen)

        return self._run(forget())

    def disconnect(self):
        """Close every open connection."""

        async def disconnect():
            for writers in self._connections + self._forgotten:
                for writer in writers:
                    writer.transport.abort()

        self._run(disconnect())

    def inject(self, data):
        """Send this to the client of every open connection, as if it came from the server."""

        async def inject():
            for client, *_ in self._connections:
                client.write(data)

        self._run(inject())

    def close(self):
        self._run(self._close())
        self.disconnect()
        self._run(asyncio.sleep(0))  # transports close in a callback
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        for client in self._clients:  # its task may have been cancelled before it began
            client.close()

    async def _close(self):
        self._loop.remove_reader(self._listener)
        self._listener.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def _accept(self):
        async def serve():
            await self._serve(*await asyncio.open_connection(sock=client))

        with suppress(BlockingIOError, ConnectionError):
            client, _ = self._listener.accept()
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._clients = {each: task for each, task in self._clients.items() if not task.done()}
            self._clients[client] = self._loop.create_task(serve())

    def _delay_s(self, _client):
        return self.delay_s

    async def _serve(self, reader, writer):
        writers = [writer]
        self._connections.append(writers)

        async def carry(source, sink):
            delayed = deque()

            def pass_on_oldest():
                if delayed:
                    sink.write(delayed.popleft())

            with suppress(OSError):
                while data := await source.read(READ_BYTES):
                    if writers not in self._forgotten:
                        delayed.append(data)
                        if sink is writer and (delay_s := self._delay_s(writer)):
                            self._loop.call_later(delay_s, pass_on_oldest)
                        else:
                            while delayed:
                                pass_on_oldest()
                        await sink.drain()
            while delayed:
                await asyncio.sleep(0.01)
            if writers not in self._forgotten:
                sink.close()

        try:
            with suppress(OSError, asyncio.CancelledError):
                server_reader, server_writer = await asyncio.open_connection(*self.server)
                writers.append(server_writer)
                await asyncio.gather(carry(reader, server_writer), carry(server_reader, writer))
        finally:
            if writers in self._connections:
                self._connections.remove(writers)
                for each in writers:
                    each.close()


class RoundRobin(Balancer):
    """Sends new connections to each server in turn, even to one that is dead or partitioned."""

    def __init__(self, servers):
        self.use(servers)
        super().__init__(None)

    def use(self, servers):
        """As a health check does. Open connections stay with their server."""
        self._rotation = cycle(servers)

    server = property(lambda self: next(self._rotation), lambda self, _: None)


@contextmanager
def balancer(server):
    one = Balancer(server)
    try:
        yield one
    finally:
        one.close()
