"""What producers and consumers ask a broker, and which partition a message belongs to."""

import zlib
from collections.abc import Mapping
from typing import Final

import msgspec

TOPICS: Final[Mapping[str, int]] = {"orders": 6, "payments": 3}
"""Each topic's number of partitions. All brokers and clients have the same table; it stays."""


def partitions_of(topic: str) -> range:
    """The partitions of all topics are numbered through."""
    before = 0
    for name, count in TOPICS.items():
        if name == topic:
            return range(before, before + count)
        before += count
    raise ValueError(f"there is no topic {topic!r}")


def partition_for(topic: str, key: bytes) -> int:
    """Messages with one key keep their order, because they go to one partition."""
    partitions = partitions_of(topic)
    return partitions[zlib.crc32(key) % len(partitions)]


class Produce(msgspec.Struct, frozen=True, array_like=True, tag="produce"):
    """Append these messages. Sent again until it is answered."""

    producer: bytes  # PRODUCER_BYTES, drawn at random
    first: int  # the producer numbers its messages in each partition
    after: int  # the producer's messages before these are below this offset
    messages: tuple[bytes, ...]


class Fetch(msgspec.Struct, frozen=True, array_like=True, tag="fetch"):
    """Committed messages from `offset` on; -1 for none, to learn where the partition ends."""

    offset: int


class Produced(msgspec.Struct, frozen=True, array_like=True, tag="produced"):
    offset: int  # of the last message


class Fetched(msgspec.Struct, frozen=True, array_like=True, tag="fetched"):
    messages: tuple[tuple[int, bytes], ...]  # offset, message
    next: int  # the offset to go on from


PRODUCER_BYTES: Final = 8
_encoder = msgspec.msgpack.Encoder()
_requests = msgspec.msgpack.Decoder(Produce | Fetch)
encode: Final = _encoder.encode


def decode_request(body: bytes) -> Produce | Fetch:
    """Raises msgspec.MsgspecError."""
    request: Produce | Fetch = _requests.decode(body)
    return request
