"""Faults in how incumbent lives in an application's process: dropped clusters, forked jobs and frozen clocks."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

CONNECTION: Final = "leadership/blocking/connection.py"
DROPPED: Final = suite("tests/leadership/blocking/test_dropped_and_copied.py")
TOOLS: Final = "tests/surroundings/test_tools.py::"

GUESTS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a dropped cluster closes under a running job",
        CONNECTION,
        "if self.portal.jobs or (",
        "if (",
        (DROPPED,),
    ),
    Mutant(
        "a dropped cluster closes under a working thread",
        "leadership/connect.py",
        "return is_working(cluster) or ",
        "return ",
        (DROPPED,),
    ),
    Mutant(
        "a dropped cluster stops its voter",
        "leadership/connect.py",
        'getattr(cluster.engine, "voter", None) is not None',
        "False",
        (DROPPED,),
    ),
    Mutant(
        "copies of different clusters share a connection",
        CONNECTION,
        "identity or os.urandom(16)",
        "identity",
        (DROPPED,),
    ),
    Mutant(
        "a helper is shared whatever the environment",
        "system/siblings.py",
        "if item[0] not in _OF_ONE_JOB",
        "if False",
        (suite("tests/guardian/test_spares.py"),),
    ),
    Mutant(
        "frozen time stops the renewals",
        "system/background.py",
        "native.time.monotonic()",
        "super().time()",
        (suite(TOOLS + "test_leases_and_timeouts_use_real_time_during_and_after_frozen_time"),),
    ),
    Mutant(
        "a breakpoint stops the renewals",
        "system/portal.py",
        "keeps_leases=True",
        "keeps_leases=False",
        (suite(TOOLS + "test_a_holder_at_a_debugpy_breakpoint_keeps_its_lock"),),
    ),
    Mutant(
        "a time limit cannot end a wait",
        "system/portal.py",
        "min(left_s, LOOK_S)",
        "timeout_s",
        (suite(TOOLS + "test_an_exception_from_another_thread_ends_a_wait_and_leaves_the_queue"),),
    ),
)
