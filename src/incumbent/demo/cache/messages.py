"""What clients and nodes of the cache send each other, and what nodes write down for the judge. All of it is lines of JSON."""

import msgspec


class CacheRequest(msgspec.Struct, omit_defaults=True):
    key: str
    epoch: int  # of the key's slot, in the view of the client
    new: str | None = None  # the value to store; None: read


class CacheAnswer(msgspec.Struct, omit_defaults=True):
    value: str | None = None
    hit: bool = False  # the node had it in memory
    view: bytes = b""  # the node does not serve the key, and this is its view
    stored: bool = False  # it lost the key after the new value was stored: another node may answer with the old one for a while


class ServedRequest(msgspec.Struct, frozen=True):
    """A node owned the slot from one moment to the other, at least. All nodes share one clock."""

    node: str
    slot: int
    epoch: int  # rises with each new owner
    from_ns: int
    until_ns: int
