"""How clients and operators get to know a voter: both say hello, the voter is checked, and only then it is shown secrets."""

import asyncio
from collections.abc import Sequence

from incumbent.errors import EngineUnavailable, IncumbentError
from incumbent.net.address import Address
from incumbent.net.tls import Tls, dial
from incumbent.system.response_timeout import ResponseTimeout
from incumbent.voter.transport.access import check_secret_stays_here
from incumbent.voter.transport.certificates import examine_voter
from incumbent.voter.transport.connection import FrameConnection, ended_early
from incumbent.voter.transport.formation import client_hello
from incumbent.voter.transport.frames import Hello, Refuse, refusal_error


class VoterGreeting:
    """One for each connection. `done` has its result when the voter was accepted, or the error that kept it from that."""

    def __init__(self, cluster: str, address: Address, secrets: Sequence[str]) -> None:
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._cluster = cluster
        self._address = address
        self._at = "{}:{}".format(*address)
        self._secrets = tuple(secrets)

    async def reach(
        self, connection: FrameConnection, tls: Tls | None, timeout_s: float, *, insecure: bool
    ) -> None:
        """Connect, and wait until the voter was accepted. Raises EngineUnavailable if it does not answer in time, or the error that its
        refusal stands for. Raises InvalidInput if the secrets would leave this host without TLS, unless `insecure` allows that."""
        if self._secrets and tls is None and not insecure:
            check_secret_stays_here([self._address])
        try:
            async with ResponseTimeout(timeout_s):
                await dial(lambda: connection, self._address, tls)
                await self.done
        except (OSError, TimeoutError) as error:
            reason = str(error) or f"no answer within {timeout_s} s"
            raise EngineUnavailable(f"{self._at} could not be reached: {reason}") from error

    def begin(self, connection: FrameConnection) -> None:
        connection.send(client_hello(self._cluster))

    def accepts(self, connection: FrameConnection, hello: Hello) -> bool:
        """Check a hello: the first one, or a new one after a change of members. Secrets follow the first."""
        refuse = examine_voter(connection.names, hello, self._cluster)
        if refuse is not None:
            connection.refuse(refuse)
            self.refused(refuse)
            return False
        connection.opened(hello)
        if not self.done.done():
            if self._secrets:
                connection.send(client_hello(self._cluster, self._secrets))
            self.done.set_result(None)
        return True

    def refused(self, refuse: Refuse) -> None:
        self._fail(refusal_error(refuse, self._at))

    def closed(self, connection: FrameConnection) -> None:
        self._fail(EngineUnavailable(f"{self._at} {ended_early(connection)}"))

    def _fail(self, error: IncumbentError) -> None:
        if not self.done.done():
            self.done.set_exception(error)
            self.done.exception()  # mark the exception as retrieved, also if no task waits for it any more
