"""Messages between the guarded process and its helper: 4 bytes of length, then MessagePack, over the helper's stdin and stdout.

A session's reference is a secret. It travels only here, never in arguments or environment variables, which other users can
read.
"""

from typing import Final

import msgspec

from incumbent.net.framing import FrameCodec

FRAME_BYTES_MAX: Final = 8192
"""A reference has at most 4 KiB, and everything else is small."""


class GuardianHello(msgspec.Struct, frozen=True, array_like=True, tag="hello"):
    """The first command: which process to guard."""

    pid: int
    start_ticks: int
    end_timeout_s: float
    proofs_fd: int = -1  # of a supervisor: where the death of its process trees is proven (`tree_proofs`)
    cgroups: str = ""
    living: tuple[int, ...] = ()
    surroundings: bytes = b""  # a helper only accepts guests that have the same
    listener_fd: int = -1  # for guests
    process_fd: int = -1  # a pidfd, which proves a death even if that comes before the helper has started
    parent: tuple[int, int] | None = None  # of a forked process: the helper stays for its later children

    @property
    def descriptors(self) -> tuple[int, ...]:
        """What the helper must inherit."""
        return tuple(fd for fd in (self.proofs_fd, self.listener_fd, self.process_fd) if fd >= 0)


class WatchSession(msgspec.Struct, frozen=True, array_like=True, tag="watch"):
    id: int
    scheme: str
    ref: bytes
    release_delay_s: float

    def __repr__(self) -> str:  # without the reference, which is a secret
        return f"WatchSession({self.scheme!r}, release_delay_s={self.release_delay_s})"


class ForgetSession(msgspec.Struct, frozen=True, array_like=True, tag="forget"):
    ref: bytes

    def __repr__(self) -> str:
        return "ForgetSession()"


class Quit(msgspec.Struct, frozen=True, array_like=True, tag="quit"):
    """Exit without ending a session. A process that closes normally ends its own."""

    after_s: float = 0.0  # until then, a death still ends the sessions


Command = GuardianHello | WatchSession | ForgetSession | Quit


class GuardianReady(msgspec.Struct, frozen=True, array_like=True, tag="ready"):
    """The helper watches the process now."""

    pid: int = 0  # of the helper


class GuardianStays(msgspec.Struct, frozen=True, array_like=True, tag="stays"):
    """The response to `Quit` from a helper that has or expects guests, and so must not be killed."""


class CannotGuard(msgspec.Struct, frozen=True, array_like=True, tag="unable"):
    why: str


class SessionWatched(msgspec.Struct, frozen=True, array_like=True, tag="watching"):
    id: int


class SessionRefused(msgspec.Struct, frozen=True, array_like=True, tag="refused"):
    id: int
    field: str
    problem: str
    fix: str


class GuardianLogLine(msgspec.Struct, frozen=True, array_like=True, tag="said"):
    """A line for the log of the guarded process."""

    level: int
    text: str


Reply = GuardianReady | GuardianStays | CannotGuard | SessionWatched | SessionRefused | GuardianLogLine

COMMAND_CODEC: Final = FrameCodec[Command](Command)
REPLY_CODEC: Final = FrameCodec[Reply](Reply)
