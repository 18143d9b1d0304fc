"""The server's side of RESP, the wire format of Redis."""

import asyncio
from typing import Final

ARGUMENTS_MAX: Final = 1024
COMMAND_BYTES_MAX: Final = 1 << 20


class CommandRejected(Exception):
    """Sent as an error response. Its text begins with a code such as ERR or MOVED."""


async def read_command(reader: asyncio.StreamReader) -> list[bytes]:
    """Raises CommandRejected for a malformed or oversized command, and IncompleteReadError at the end."""
    words, room = [], COMMAND_BYTES_MAX
    for _ in range(await _length(reader, b"*", ARGUMENTS_MAX)):
        size = await _length(reader, b"$", room)
        words.append((await reader.readexactly(size + 2))[:-2])
        room -= size
    return words


async def _length(reader: asyncio.StreamReader, mark: bytes, most: int) -> int:
    try:
        line = await reader.readuntil(b"\r\n")
        length = int(line[1:]) if line.startswith(mark) else -1
    except ValueError, asyncio.LimitOverrunError:
        length = -1
    if not 0 <= length <= most:
        raise CommandRejected(f"ERR Protocol error: expected {mark.decode()} and a length of at most {most}")
    return length


def encode(value: object, protocol: int) -> bytes:
    match value:
        case None:
            return b"_\r\n" if protocol == 3 else b"$-1\r\n"
        case CommandRejected() | str():
            return f"{'+' if isinstance(value, str) else '-'}{value}\r\n".encode()
        case int():
            return b":%d\r\n" % value
        case bytes():
            return b"$%d\r\n%s\r\n" % (len(value), value)
        case list():
            return b"*%d\r\n" % len(value) + b"".join(encode(one, protocol) for one in value)
        case dict():
            head = b"%%%d\r\n" % len(value) if protocol == 3 else b"*%d\r\n" % (2 * len(value))
            return head + b"".join(encode(one, protocol) for pair in value.items() for one in pair)
    raise TypeError(type(value))
