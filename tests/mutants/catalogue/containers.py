"""Faults in how the local engine proves the death of a process in another PID namespace."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

STORE: Final = "engines/local/store.py"
FILES: Final = "engines/local/lock_files.py"
LOCK: Final = "system/process_lock.py"
TEST: Final = "tests/engines/local/test_containers.py::test_"

CONTAINERS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a held lock file proves a container's death",
        LOCK,
        "fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)",
        "pass",
        (suite(f"{TEST}a_paused_container_keeps_its_place"),),
    ),
    Mutant(
        "a missing lock file proves a container's death",
        LOCK,
        "os.O_NONBLOCK | os.O_CLOEXEC)\n    except OSError:\n        return False",
        "os.O_NONBLOCK | os.O_CLOEXEC)\n    except OSError:\n        return True",
        (suite(f"{TEST}a_holder_whose_file_was_deleted_or_replaced_keeps_its_place[False]"),),
    ),
    Mutant(
        "a copy of a lock file proves a container's death",
        LOCK,
        "(opened.st_dev, opened.st_ino) == inode and ",
        "",
        (suite(f"{TEST}a_holder_whose_file_was_deleted_or_replaced_keeps_its_place[True]"),),
    ),
    Mutant(
        "a lock file that is removed during the check proves a container's death",
        LOCK,
        " and _is_at(path, opened)",
        "",
        (suite(f"{TEST}a_lock_that_is_removed_and_released_during_a_check_proves_nothing"),),
    ),
    Mutant(
        "a lock that overlayfs has dropped proves a container's death",
        LOCK,
        "if not _is_held(path):",
        "if False:",
        (suite(f"{TEST}a_holder_on_a_containers_own_file_system_keeps_its_lock"),),
    ),
    Mutant(
        "a container's next waiter isn't told to poll",
        STORE,
        "self._rings.setdefault(neighbour[0], False)",
        "pass",
        (suite(f"{TEST}a_waiter_starts_to_poll_when_its_containers_holder_has_left"),),
    ),
    Mutant(
        "closing an engine looks like a container's death",
        FILES,
        "        if _remove(path):\n",
        "        if True:\n",
        (suite(f"{TEST}a_closed_engine_leaves_its_session_to_the_ttl"),),
    ),
    Mutant(
        "a supervisor's death in a container frees its program's place",
        "engines/local/holder.py",
        "self.recorded_namespace not in",
        "self.namespace not in",
        (suite(f"{TEST}a_program_keeps_its_place_when_its_supervisor_is_killed"),),
    ),
    Mutant(
        "a waiter doesn't poll the lock file of a container",
        "engines/local/engine.py",
        "CHECK_EVERY_S if peek.checks_locks else LOOK_EVERY_S",
        "LOOK_EVERY_S",
        (suite(f"{TEST}a_waiter_notices_a_killed_container_without_its_routine_look"),),
    ),
)
