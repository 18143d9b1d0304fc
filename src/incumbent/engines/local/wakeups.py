"""Wake-ups between processes: each binds a datagram socket in the directory, and a change is sent to those that it concerns.

Each watch labels its process's socket with a *mark*: that of a group, or the *bell* of one waiter, which rings when the member in
front leaves. A quiet socket only gets what its labels ask for. Earlier releases write to every socket, and theirs are not quiet.

A datagram means "look again at everything you watch". So a full queue loses nothing: an unread datagram in it makes its reader look
after our change. A datagram also names the groups that changed, so that their watches wake without looking first.
"""

import errno
import socket
import struct
import zlib
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from incumbent.system import native
from incumbent.system.datagrams import LABEL_END, DatagramDirectory, open_datagrams
from incumbent.text import get_logger

logger = get_logger(__name__)

_REVISION: Final = struct.Struct(">Q")
_GROUP: Final = struct.Struct(">I")
GROUPS_MAX: Final = 64
"""How many groups one datagram names. Watches of other groups look."""
MESSAGES_READ_MAX: Final = 1024
"""Datagrams read at once, so that a flood cannot block the event loop."""
LABELS_MAX: Final = 8
"""Every change lists the directory, so a socket with this many labels asks for all groups instead of adding more."""
LATER: Final = 0
"""Replaces the revision in the ring for a waiter that has only become second."""
_QUIET: Final = "-quiet"
_DEAD = (errno.ECONNREFUSED,)  # the owner of this socket is dead
_GONE = (errno.ENOENT,)  # its owner closed it after we listed the directory
_FULL = (errno.EAGAIN, errno.ENOBUFS)  # loses nothing: see above


_MESSAGE_BYTES_MAX: Final = _REVISION.size + GROUPS_MAX * _GROUP.size


class WakeupSender:
    """Writes to the wake-up sockets of a directory."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(mode=0o700, exist_ok=True)
        self._directory = open_datagrams(directory)

    def bind(self, *, quiet: bool = False) -> WakeupSocket:
        """Create a socket for this process. Unless it is quiet, it is notified of every later change."""
        return WakeupSocket(*self._directory.bind(_QUIET if quiet else ""), self._directory)

    def wake_all(
        self, revision: int, groups: Collection[str], rings: Mapping[int, bool] | None = None
    ) -> None:
        """Announce that these groups changed at that revision. Removes the entries of dead processes that it addresses.

        `rings` has the join revisions of the waiters to wake, and whether each is urgent.
        """
        marks = [mark_of(group) for group in groups]
        change = _REVISION.pack(revision) + b"".join(map(_GROUP.pack, marks[:GROUPS_MAX]))
        messages = dict.fromkeys(("", *map(_label, (None, *marks))), change)
        for member, is_urgent in (rings or {}).items():
            bell = bell_of(member)
            messages[_label(bell)] = _REVISION.pack(revision if is_urgent else LATER) + _GROUP.pack(bell)
        try:
            entries = self._directory.names()
        except OSError as error:  # such as a shortage of descriptors; the change is already committed
            logger.warning("cannot notify other processes: %s; they will notice a few seconds later", error)
            return
        for entry in entries:
            label, _, name = entry.rpartition(LABEL_END)
            if label not in messages or (not label and name.endswith(_QUIET)):
                continue
            try:
                self._directory.send(name, messages[label])
            except OSError as error:
                if error.errno in _DEAD:
                    self._directory.remove(entry)
                elif error.errno not in (*_GONE, *_FULL):
                    logger.warning(
                        "cannot notify %s: %s; that process will notice the change a few seconds later",
                        name,
                        error,
                    )

    def close(self) -> None:
        self._directory.close()


def mark_of(group: str) -> int:
    """A short hash of the group's name. Two groups with the same mark wake each other without need."""
    return zlib.crc32(group.encode(errors="surrogatepass"))


def bell_of(revision: int) -> int:
    """The mark of the member that joined at this revision."""
    return revision % (1 << 8 * _GROUP.size)


def _label(mark: int | None) -> str:
    return "all" if mark is None else f"m{mark:x}"


class WakeupSocket:
    """The wake-up socket of this process."""

    def __init__(self, box: socket.socket, name: str, directory: DatagramDirectory) -> None:
        self._box = box
        self._name = name
        self._prefix = directory.prefix_of(name)
        self._directory = directory.copy()
        self._watches = Counter[int | None]()  # by the mark that has a label
        self._lock = native.new_lock()  # labels change on the engine's thread, and the event loop closes

    def subscribe(self, mark: int | None) -> int | None:
        """Ask for this mark, or for all groups. Returns the argument for `unsubscribe`."""
        with self._lock:
            if mark not in self._watches and len(self._watches) >= LABELS_MAX:
                mark = None
            if mark not in self._watches and self.fileno() >= 0:
                try:
                    self._directory.add_label(self._entry(mark))
                except OSError as error:
                    logger.warning(
                        "cannot ask for wake-ups: %s; changes are noticed a few seconds later", error
                    )
            self._watches[mark] += 1
        return mark

    def unsubscribe(self, mark: int | None) -> None:
        with self._lock:
            self._watches -= Counter([mark])
            if mark not in self._watches and self.fileno() >= 0:
                self._directory.remove(self._entry(mark))

    def _entry(self, mark: int | None) -> str:
        return f"{_label(mark)}{LABEL_END}{self._name}"

    def fileno(self) -> int:
        return self._box.fileno()

    def drain(self) -> Mapping[int, int]:
        """Read all datagrams. Returns, by the mark of each named group, the newest revision at which it changed."""
        found: dict[int, int] = {}
        for _ in range(MESSAGES_READ_MAX):
            try:
                datagram = self._box.recv(len(self._prefix) + _MESSAGE_BYTES_MAX)
            except BlockingIOError:
                break
            except OSError:  # Windows reports a datagram that is too long, and drops it
                continue
            message = datagram[len(self._prefix) :] if datagram.startswith(self._prefix) else b""
            if len(message) % _GROUP.size or len(message) < _REVISION.size:
                continue  # not from this engine: it wakes, and names no group
            (revision,) = _REVISION.unpack_from(message)
            for (mark,) in _GROUP.iter_unpack(message[_REVISION.size :]):
                found[mark] = max(found.get(mark, 0), revision)
        return found

    def close(self) -> None:
        with self._lock:
            self._box.close()
            for entry in (*map(self._entry, self._watches), self._name):
                self._directory.remove(entry)
            self._directory.close()
