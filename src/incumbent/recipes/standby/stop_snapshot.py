"""The snapshot that a replica takes when it is cancelled.

It is the file `stop.snapshot` beside the journal, which releases before 0.7.0 ignore.

It doesn't shorten the journal, so the next process still replays and compares everything. It adds a checksum of the last
outputs, and it holds the original ones in case that replay differs. `divergence` decides whether it is used then.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from incumbent.errors import StorageCorrupt
from incumbent.ids import Index
from incumbent.recipes.log.journal import to_its_end
from incumbent.recipes.standby.digests import OutputProgress, with_progress
from incumbent.recipes.standby.frames import OutputsDigest
from incumbent.recipes.standby.replica import ReplicaState
from incumbent.storage.snapshots import SnapshotFile, UnfinishedSnapshot
from incumbent.system.tasks import start_task
from incumbent.system.threads import in_thread
from incumbent.text import get_logger

logger = get_logger("incumbent.standby")

STOP_DUMP_S: Final = 5.0
"""How long a stop waits for the dump. Docker kills the process after 10 s."""
HEAD_BYTES_MAX: Final = 128


class _StopHead(msgspec.Struct, frozen=True, array_like=True):
    """Precedes the snapshot, and is padded to HEAD_BYTES_MAX."""

    process: str
    epoch: int  # of the last record that was applied
    outputs: OutputsDigest


class FoundSnapshot(NamedTuple):
    """A stop snapshot that is newer than the journal's own."""

    epoch: int
    outputs: OutputsDigest
    file: SnapshotFile

    def read(self) -> bytes:
        """Blocking. Raises StorageCorrupt and OSError."""
        return self.file[HEAD_BYTES_MAX:]


class StopSnapshot:
    """The file of one replica. The journal is complete without it, so its failures are only logged."""

    def __init__(self) -> None:
        self._path: Path | None = None
        self._dumping: asyncio.Task[bytes | None] | None = None

    async def until_idle(self) -> None:
        """The last stop may have left a dump running, which must end before the state machine is used again."""
        if self._dumping is not None:
            await asyncio.wait((self._dumping,))
            self._dumping = None

    async def open(self, path: Path | None, state: ReplicaState) -> FoundSnapshot | None:
        """Call when the journal was just opened. A file that doesn't apply to it is removed."""
        self._path = path
        if path is None:
            return None
        try:
            return await in_thread(_find, path, state)
        except (OSError, StorageCorrupt, msgspec.DecodeError) as error:
            logger.warning("ignoring the snapshot of the last stop: %s", error)
            return None

    async def take(self, state: ReplicaState) -> None:
        """Call when nothing else uses the state any more. If it can't be trusted, the former file stays."""
        if self._path is None or (progress := state.freeze()) is None:
            return
        outputs = OutputsDigest(progress.start, state.applied, progress.crcs[-1], state.outputs.code)
        head = _StopHead(state.journal.process, state.log.epoch_at(state.applied - 1), outputs)
        self._dumping = start_task(_dump(state, progress))
        ended, _ = await asyncio.wait((self._dumping,), timeout=STOP_DUMP_S)
        if not ended:
            _warn(f"dump() took longer than {STOP_DUMP_S:g} s")
        elif (snapshot := self._dumping.result()) is not None:
            self._dumping = None
            await to_its_end(in_thread(_write, self._path, head, snapshot))


async def _dump(state: ReplicaState, progress: OutputProgress) -> bytes | None:
    try:
        snapshot, _ = await state.call_machine(state.sequencer.snapshot)
    except Exception as error:
        _warn(f"dump() raised {error!r}")
        return None
    return await in_thread(with_progress, snapshot, progress)


def _find(path: Path, state: ReplicaState) -> FoundSnapshot | None:
    if not path.exists():
        return None
    file = SnapshotFile(path)
    head = msgspec.json.decode(file[:HEAD_BYTES_MAX], type=_StopHead)
    end = head.outputs.end
    is_of_journal = head.process in state.journal.head.processes and state.log.holds(head.epoch, end)
    if is_of_journal and end > state.snapshot_end and state.outputs.is_enabled:
        return FoundSnapshot(head.epoch, head.outputs, file)
    del file  # Windows can't remove an open file
    path.unlink()
    return None


def _write(path: Path, head: _StopHead, snapshot: bytes) -> None:
    unfinished = path.with_suffix(".new")
    try:
        file = UnfinishedSnapshot(unfinished, path, Index(head.outputs.end))
        file.append(msgspec.json.encode(head).ljust(HEAD_BYTES_MAX))
        file.append(snapshot)
        file.finish()
    except OSError as error:
        _warn(str(error))
        with suppress(OSError):
            unfinished.unlink()  # the journal may need the space


def _warn(cause: str) -> None:
    logger.warning(
        "stopping without a snapshot (%s), so an update that changes past outputs will stop this replica",
        cause,
    )
