"""Faults of what a restarted process takes for the death of the one before, and of what it does then."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

RESUME: Final = "leadership/core/session_file.py"
SAVED: Final = "guardian/saved_sessions.py"
SIDECAR: Final = "guardian/sidecar.py"
WATCHES: Final = "leadership/hosts/death_watches.py"
POOL: Final = "leadership/core/pool.py"
LIFELOCK: Final = "system/process_lock.py"
MACHINE: Final = "system/machine_id.py"
OF_RESUME: Final = "tests/leadership/core/test_session_file.py"
ALIVE: Final = "tests/guardian/sidecar/test_alive.py"
DEAD: Final = "tests/guardian/sidecar/test_dead.py"
DEFERRED: Final = "tests/guardian/test_deferred.py"
SHORTAGE: Final = "tests/guardian/test_shortage.py"
OF_LIFELOCK: Final = "tests/system/test_process_lock.py"

RESUMES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a lock ends with its descriptor",
        LIFELOCK,
        "_MAP_PRIVATE: Final = 2",
        "_MAP_PRIVATE: Final = 2 | 0x20",  # and anonymous: of no file
        (suite(OF_LIFELOCK),),
    ),
    Mutant(
        "a forked child keeps its parent's lock",
        LIFELOCK,
        "if libc.madvise(address, _LENGTH_BYTES, _MADV_DONTFORK) != 0:",
        "if False:",
        (suite(OF_LIFELOCK),),
        promises=("P75",),
    ),
    Mutant(
        "a forked child gives its parent's lock free",
        LIFELOCK,
        "if self._address and os.getpid() == self._pid:",
        "if self._address:",
        (suite(OF_LIFELOCK),),
        promises=("P75",),
    ),
    Mutant(
        "a lock in a deleted file counts",
        LIFELOCK,
        "if not _is_at(path, here):",
        "if False:",
        (suite(OF_LIFELOCK),),
    ),
    Mutant(
        "a container's machine id names the machine",
        MACHINE,
        "if str(namespace.readlink()) != FIRST_PID_NAMESPACE:",
        "if not str(namespace.readlink()):",
        (suite(OF_LIFELOCK),),
    ),
    Mutant(
        "any lock proves the death of whoever wrote the file",
        SAVED,
        "if former.lock != self.lock:",
        "if False:",
        (suite(OF_RESUME),),
        promises=("P50",),
    ),
    Mutant(
        "a lock is known by its number alone",
        SAVED,
        "if former.lock != self.lock:",
        "if former.lock[1] != self.lock[1]:",
        (suite(OF_RESUME),),
        promises=("P50",),
    ),
    Mutant(
        "any other boot is a reboot of this machine",
        SAVED,
        "if self.machine and former.machine == self.machine:",
        "if True:",
        (suite(OF_RESUME),),
        promises=("P50",),
    ),
    Mutant(
        "two machines that are not known are one",
        SAVED,
        "if self.machine and former.machine == self.machine:",
        "if former.machine == self.machine:",
        (suite(OF_RESUME),),
        promises=("P50",),
    ),
    Mutant(
        "a network file system proves deaths",
        RESUME,
        "    if may_be_shared(kind):\n",
        "    if False:\n",
        (suite(OF_RESUME),),
        promises=("P50",),
    ),
    Mutant(
        "what a dead process sent is not waited out when it is resumed",
        RESUME,
        "        await sleep(max(0, left_ns) / NS_PER_S)\n",
        "        await sleep(left_ns * 0)\n",
        (suite(OF_RESUME),),
        promises=("P44",),
    ),
    Mutant(
        "the delay is counted from before the proof",
        RESUME,
        "proven_ns=clock.now_ns())",
        "proven_ns=0)",
        (suite(OF_RESUME),),
        promises=("P44",),
    ),
    Mutant(
        "a session leads before it is written down",
        POOL,
        "            await watch.watch(session.ref, release_delay, ttl)\n",
        "            asyncio.get_running_loop().call_later(\n"
        "                1, lambda: self._tasks.spawn(watch.watch(session.ref, release_delay, ttl), 'late')\n"
        "            )\n",
        (suite(OF_RESUME),),
    ),
    Mutant(
        "a session is written down when the next one is",
        RESUME,
        "        self._own[ref] = SavedSession(ref, release_delay, ttl)\n        self._write()\n",
        "        self._own[ref] = SavedSession(ref, release_delay, ttl)\n",
        (suite(OF_RESUME),),
    ),
    Mutant(
        "what was not ended yet is forgotten",
        RESUME,
        "sessions = (*self._former.values(), *self._own.values())",
        "sessions = (*self._own.values(),)",
        (suite(OF_RESUME),),
    ),
    Mutant(
        "a session is left in the file with the body that runs on it",
        RESUME,
        "            self._own.clear()\n            if not self._write():\n",
        "            if not self._write():\n",
        (suite(OF_RESUME),),
        promises=("P25",),
    ),
    Mutant(
        "the lock is given free over a file that could not be changed",
        RESUME,
        "            if not self._write():\n                return",
        "            if not self._write():\n                pass",
        (suite(OF_RESUME),),
        promises=("P25",),
    ),
    Mutant(
        "a forked child writes its parent's file",
        RESUME,
        "if os.getpid() != self._pid:",
        "if False:",
        (suite(OF_RESUME),),
        promises=("P75",),
    ),
    Mutant(
        "what others can write is believed",
        SAVED,
        " or about.st_mode & 0o077:",
        ":",
        (suite(OF_RESUME),),
    ),
    Mutant(
        "an engine that does not answer is asked for ever",
        RESUME,
        "async with asyncio.timeout(held.ttl + held.release_delay):",
        "async with asyncio.timeout(None):",
        (suite(OF_RESUME),),
    ),
    Mutant(
        "the sidecar trusts a lock that it never saw held",
        SIDECAR,
        "origin.lock and _is_held(lock):",
        "origin.lock:",
        (suite(ALIVE),),
    ),
    Mutant(
        "the sidecar ends sessions that were removed from the file",
        SIDECAR,
        "frozenset(holder.sessions.keys() & {session.ref for session in dead})",
        "frozenset(holder.sessions)",
        (suite(ALIVE),),
    ),
    Mutant(
        "the sidecar takes a supervisor's death for that of its work",
        SIDECAR,
        "if page.supervisor else freed",
        "if False else freed",
        (suite(ALIVE),),
    ),
    Mutant(
        "the sidecar does not wait for the supervisor's container",
        SIDECAR,
        "                await readable(proof)\n",
        "                pass\n",
        (suite(ALIVE),),
    ),
    Mutant(
        "the sidecar skips the release delay",
        SIDECAR,
        "delay_s = session.release_delay",
        "delay_s = 0",
        (suite(f"{DEAD}::test_the_release_delay_passes_first_even_if_the_guard_is_told_to_stop"),),
    ),
    Mutant(
        "a forked child starts its parent's deferred guardian",
        WATCHES,
        "if not self._owner.is_current:",
        "if False:",
        (suite(DEFERRED),),
    ),
    Mutant(
        "the deferred guardian skips the release delay",
        WATCHES,
        "self._untold[ref] = release_delay",
        "self._untold[ref] = 0.0",
        (suite(DEFERRED),),
    ),
    Mutant(
        "a shortage of descriptors loses the guardian",
        WATCHES,
        "elif self._untold:",
        "elif False:",
        (suite(f"{SHORTAGE}::test_a_lock_that_was_taken_during_a_shortage_gets_its_guardian_afterwards"),),
    ),
    Mutant(
        "a shortage of descriptors looks like a lack of /proc",
        "system/process.py",
        "if is_shortage(error):",
        "if False:",
        (suite(f"{SHORTAGE}::test_a_shortage_is_not_taken_for_a_limit_of_the_platform"),),
    ),
    Mutant(
        "a shortage of descriptors looks like a lack of boot_id",
        "system/clock.py",
        "except (FileNotFoundError, PermissionError) as error:",
        "except OSError as error:",
        (suite(f"{SHORTAGE}::test_a_shortage_is_not_taken_for_a_limit_of_the_platform"),),
    ),
    Mutant(
        "a shortage of descriptors uses up the guardian's restarts",
        "guardian/supervisor.py",
        "if restarts and is_shortage(error):",
        "if False:",
        (suite(f"{SHORTAGE}::test_a_shortage_does_not_use_up_the_attempts_to_start_a_helper"),),
    ),
    Mutant(
        "a shortage of descriptors keeps a session out of the resume file",
        RESUME,
        "if self._own and is_shortage(error):",
        "if False:",
        (suite(f"{SHORTAGE}::test_a_session_reaches_the_resume_file_after_a_shortage"),),
    ),
)
