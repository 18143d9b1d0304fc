"""What the supervisor and the tree watchdog tell each other: messages of one size over a socket that keeps their borders."""

import json
import os
import socket
from dataclasses import asdict, dataclass
from enum import IntEnum
from struct import Struct
from typing import Final

MESSAGE: Final = Struct("<Bq")
"""A TreeOrder or TreeReport, and its number."""


class TreeOrder(IntEnum):
    """From the supervisor."""

    HOLD = 1  # the tree may live until this time of CLOCK_BOOTTIME, in nanoseconds; each order replaces the one before
    START = 2  # start COMMAND with this token
    SIGNAL = 3  # send this signal to COMMAND
    STOP = 4  # end the tree: SIGTERM now, SIGKILL after so many nanoseconds
    CLOSE = 5  # no other order follows. Without it, the end of the socket means that the supervisor is dead
    SIGNAL_GROUP = 6  # send this signal to COMMAND's process group, if COMMAND has created one


class TreeReport(IntEnum):
    """From the watchdog."""

    READY = 1  # waits for START
    STARTED = 2  # COMMAND's pid
    REFUSED = 3  # COMMAND was not started: an errno, or 0 if the time to live was over
    UNDEAD = 4  # this process lives on although it was killed
    DEAD = 5  # every process of the tree is dead; COMMAND's exit code
    LEFT = 6  # COMMAND has ended, and this process that it left behind is being stopped
    LINGERS = 7  # COMMAND has exited by itself, and its other processes continue until STOP


@dataclass(frozen=True, slots=True, kw_only=True)
class TreePlan:
    """What a watchdog knows from its start."""

    id: int  # unique for each tree of one supervisor
    supervisor: int  # its pid
    supervisor_ticks: int  # its start time
    name: str  # for the log
    command: list[str]
    environment: dict[str, str]
    cgroup: str  # the directory to create; "" = none
    grace_ns: int  # after a loss, from SIGTERM to SIGKILL
    stop_grace_ns: int  # for those who outlive COMMAND
    joins_cgroup: bool = True  # if not, processes are only moved there to be killed
    lingers: bool = False  # if COMMAND exits by itself, its other processes may continue
    is_job: bool = False  # SIGTERM goes to the whole tree, because a shell's trap waits for the shell's child
    isolated: bool = False  # in a pid namespace of its own
    repeated: bool = (
        False  # START may come again once the tree is dead; from the second time on there is no terminal
    )
    leftover: str = ""  # a directory of the supervisor, to remove if that dies

    def to_bytes(self) -> bytes:
        return json.dumps(asdict(self)).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> TreePlan:
        return cls(**json.loads(data))


def receive(channel: socket.socket) -> bytes:
    """Return the next message, or nothing after the last one. Raises OSError, such as BlockingIOError."""
    try:
        return channel.recv(MESSAGE.size)
    except ConnectionResetError:
        # The other side closed with an unread message. Linux reports that once, before the messages that it had sent.
        return channel.recv(MESSAGE.size)


def exit_code(status: int) -> int:
    """As shells give it: 128 plus the signal's number for a process that a signal ended."""
    code = os.waitstatus_to_exitcode(status)
    return 128 - code if code < 0 else code
