"""Remembers the address of each node. Safety does not depend on it: a node at a wrong address has another name, and is refused.

Each hello has the addresses that its sender knows. A node's own word about its address replaces older ones. The word of others counts only for
unknown nodes. The addresses are stored on disk, so that a node finds the others after a restart.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from incumbent.net.address import Address
from incumbent.system.atomic_file import write_atomically
from incumbent.text import get_logger

logger = get_logger(__name__)

FILE_NAME: Final = "addresses.json"
ADDRESSES_MAX: Final = 256
"""No more addresses are stored, so a faulty node cannot fill the disk."""


class AddressBook(Mapping[str, Address]):
    """Maps node names to addresses. Changes are stored."""

    def __init__(self, data_dir: Path, own: Mapping[str, Address]) -> None:
        """`own` is this node's configuration. It replaces what is on disk."""
        self._path = data_dir / FILE_NAME
        self._known = {**_read(self._path), **own}

    def __getitem__(self, name: str) -> Address:
        return self._known[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)

    def heard(self, speaker: str, addresses: Iterable[tuple[str, Address]]) -> bool:
        """Learn from the hello of `speaker`. Returns whether an address changed."""
        news = {
            name: address
            for name, address in addresses
            if self._known.get(name) != address and (name == speaker or name not in self._known)
        }
        return self._learn(news)

    def put(self, addresses: Mapping[str, Address]) -> bool:
        """Learn from an operator. Returns whether an address changed."""
        return self._learn({name: at for name, at in addresses.items() if self._known.get(name) != at})

    def _learn(self, news: Mapping[str, Address]) -> bool:
        if not news or len(self._known.keys() | news.keys()) > ADDRESSES_MAX:
            return False
        self._known.update(news)
        self.save()
        return True

    def save(self) -> None:
        """Store all addresses, including the configured ones."""
        text = json.dumps({name: list(at) for name, at in sorted(self._known.items())})
        try:
            write_atomically(self._path, text.encode(), mode=0o600, durable=False)
        except OSError as error:  # a failing disk stops the node when the log is written, and not here
            logger.warning(
                "%s could not be written, so a restart may not find every node: %s", self._path, error
            )


def _read(path: Path) -> dict[str, Address]:
    try:
        return {
            str(name): (str(host), int(port)) for name, (host, port) in json.loads(path.read_text()).items()
        }
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, TypeError, AttributeError, RecursionError) as error:
        logger.warning(
            "%s cannot be read (%s); the addresses will be learned from the other nodes", path, error
        )
        return {}
