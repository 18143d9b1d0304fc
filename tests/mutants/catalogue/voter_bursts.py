"""Faults in how voters and their clients handle full buffers and full disks."""

from tests.mutants.mutant import Mutant, suite

CLIENT = "voter/client/client.py"
CALLS = "voter/serving/calls.py"
CONNECTION = "voter/transport/connection.py"
WAITING = "voter/serving/waiting_calls.py"
WATCHES = "voter/serving/remote_watches.py"
WRITES = "burst_of_writes_is_applied_once_through_a_pause_and_a_failover[direct-scaled]"
READS = "burst_of_reads_is_answered_through_a_pause_and_a_failover[direct-scaled]"
STOPS_READING = "client_that_stops_reading_pins_a_bounded_amount_and_learns_each_outcome"
WATCH = "watch_waits_for_a_slow_client_and_misses_no_change"


def mutant(name, file, text, instead, test):
    return Mutant(
        f"voter burst: {name}", file, text, instead, (suite(f"tests/voter/test_bursts.py::test_{test}"),)
    )


VOTER_BURSTS = (
    mutant(
        "a client sends all requests at once",
        CLIENT,
        "async with self._window.room_for(size), self._room:",
        "async with self._room:",
        WRITES,
    ),
    mutant(
        "a relay sends all requests at once",
        CLIENT,
        "async with self._window.room_for(size):",
        "if True:",
        "relay_shares_its_window_among_clients",
    ),
    mutant(
        "cancelled requests fill the buffer",
        CLIENT,
        "caller.buffered_bytes > 2 * self._window_bytes",
        "False",
        "cancelled_writes_leave_room_for_a_renewal",
    ),
    mutant(
        "responses are written to a full buffer", CONNECTION, "self._is_paused = True", "pass", STOPS_READING
    ),
    mutant(
        "a read's result is not read again",
        CALLS,
        "if is_read and connection.is_backlogged:",
        "if is_read and connection.is_backlogged and False:",
        "discarded_reads_are_not_repeated_again_and_again",
    ),
    mutant(
        "a command is repeated like a read",
        CALLS,
        "if is_read and connection.is_backlogged:",
        "if connection.is_backlogged:",
        STOPS_READING,
    ),
    mutant(
        "a renewal waits behind other calls",
        CALLS,
        "        if isinstance(call.request, Renew):\n            return False\n",
        "",
        READS,
    ),
    mutant(
        "calls start during a backlog",
        CALLS,
        "connection.is_backlogged or bool(self._waiting.get(connection))",
        "False",
        STOPS_READING,
    ),
    mutant(
        "waiting responses have no limit",
        CONNECTION,
        " or self._waiting_bytes + len(data) > self._limits.waiting_responses_bytes_max",
        "",
        STOPS_READING,
    ),
    mutant(
        "waiting calls have no limit",
        WAITING,
        "self._bytes + len(data) > self._limits.waiting_calls_bytes_max",
        "False",
        STOPS_READING,
    ),
    mutant(
        "waiting calls outlast their connection",
        CALLS,
        "self._waiting.pop(connection, None)",
        "pass",
        "waiting_calls_end_with_their_connection",
    ),
    mutant(
        "a Bye overtakes the responses of applied commands",
        CONNECTION,
        "while self._waiting:  #",
        "while False:  #",
        "stopping_voter_does_not_report_an_applied_command_as_rejected",
    ),
    mutant("a watch adds to a backlog", WATCHES, "if connection.is_backlogged:", "if False:", WATCH),
    mutant(
        "a watch that waited reports only its first keys",
        WATCHES,
        "                    keys = None\n",
        "",
        WATCH,
    ),
    Mutant(
        "a requested snapshot stops a voter whose disk is full",
        "voter/voter.py",
        "                check_room=storage.check_room,\n",
        "",
        (
            suite(
                "tests/voter/test_snapshot_room.py::test_voter_without_room_rejects_a_snapshot_and_continues"
            ),
        ),
    ),
)
