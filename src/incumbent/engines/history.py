"""Detects that a server lost data: it was restored from a backup, emptied, or replaced by one that lags behind.

Only a process that has seen the newer data can detect it. For a process that starts later, the fence at the resource protects.
"""

from typing import NamedTuple

from incumbent.errors import IncarnationChanged


class Position(NamedTuple):
    """How far a server's data has come. It only rises, unless the server lost data."""

    incarnation: int
    rest: tuple[int, ...]


class History:
    """After a loss the server is refused until an operator raises the incarnation: new writes soon bring its position past the old one,
    and then the loss cannot be seen any more."""

    def __init__(self) -> None:
        self._identity = ""
        self._position = Position(0, ())
        self._refused = ""  # the reason; empty = not refused

    @property
    def position(self) -> Position:
        """Read it before a request: concurrent requests may be answered in any order."""
        return self._position

    @property
    def identity(self) -> str:
        """Of the remembered data; empty = none yet."""
        return self._identity

    @property
    def refused(self) -> bool:
        """Whether the server is refused until its incarnation is raised."""
        return bool(self._refused)

    @property
    def reason(self) -> str:
        """Why the server is refused; empty if it isn't."""
        return self._refused

    def check(self, floor: Position, identity: str, here: Position) -> None:
        """As `look`. Raises IncarnationChanged while the server is refused."""
        self.look(floor, identity, here)
        self.check_refusal(here.incarnation)
        if here.incarnation < self._position.incarnation:
            raise IncarnationChanged("the incarnation was raised while the response was on its way")

    def check_refusal(self, incarnation: int) -> None:
        """Raises IncarnationChanged if the server was rejected, unless this incarnation is higher."""
        if self._refused and incarnation <= self._position.incarnation:
            raise IncarnationChanged(f"{self._refused}; to lead again, raise the incarnation")

    def look(self, floor: Position, identity: str, here: Position) -> None:
        """Compare an answer with what was known when it was requested: the server lost data if it is behind `floor`, or if its data has
        another identity."""
        if max(here.incarnation, self._position.incarnation) > floor.incarnation:
            return  # a higher incarnation makes up for any loss before it
        if self._identity not in ("", identity):
            self._refused = "the engine's data was deleted and created again"
        elif here < floor:
            self._refused = (
                f"the server went back from {floor} to {here}: it was restored from a backup, or replaced "
                "by a lagging replica"
            )

    def refuse(self, reason: str) -> None:
        """Reject the server because of a loss that its position doesn't show."""
        self._refused = reason

    def forgive(self) -> None:
        """Stop refusing: it was another server that lacked the data."""
        self._refused = ""

    def learn(self, identity: str, here: Position, *, used: bool = True) -> None:
        """Remember where the server is, unless its data is not `used`: nothing has happened in it yet.

        So the loss of unused data is harmless, and no operator has to raise the incarnation:

            this client sees revision 0    no session was ever opened, so no token was given out
            the data is emptied            this client knows of no token and no leader, and may lead as a new process may
        """
        if not used:
            return
        if here.incarnation > self._position.incarnation:
            self._identity, self._refused = identity, ""
        if self._identity in ("", identity):
            self._identity = identity
            self._position = max(self._position, here)
