"""Faults in the repetition of a log's requests, and in the flow control of logs and standbys."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, suite

REPEATING: Final = "tests/recipes/partition_logs/test_repeating.py"
REQUESTS: Final = "tests/recipes/clients/test_log_requests.py"
FLOW: Final = "tests/recipes/clients/test_flow_control.py"

FLOW_CONTROL: Final[tuple[Mutant, ...]] = (
    Mutant(
        "traffic: a request that the service saw is repeated",
        "recipes/partition_logs/sending.py",
        "asked.is_idempotent or not asked.may_be_applied",
        "True",
        (suite(f"{REPEATING}::test_lost_connection_ends_a_request_without_waiting_for_a_leader"),),
    ),
    Mutant(
        "traffic: a former leader's silence counts as proof",
        "recipes/partition_logs/sending.py",
        "seen=self._sent",
        "seen=()",
        (suite(f"{REPEATING}::test_silence_of_a_paused_or_old_leader_proves_nothing"),),
    ),
    Mutant(
        "traffic: an old node's redirect counts as proof",
        "recipes/partition_logs/client.py",
        "number, None, was_seen=True",
        "number, None, was_seen=False",
        (suite(f"{REPEATING}::test_redirect_of_an_old_node_proves_nothing"),),
    ),
    Mutant(
        "traffic: repeated requests lose their order",
        "recipes/partition_logs/sending.py",
        "sorted((self._returned | self._unsent).items())",
        "self._returned | self._unsent",
        (suite(f"{REPEATING}::test_only_unseen_requests_are_repeated_and_later_ones_wait_for_them"),),
    ),
    Mutant(
        "traffic: an earlier attempt's redirect repeats a request",
        "recipes/partition_logs/client.py",
        " and epoch in (None, queue.route.epoch)",
        "",
        (suite(f"{REPEATING}::test_redirect_of_an_earlier_attempt_is_ignored"),),
    ),
    Mutant(
        "traffic: a node reports an appended request as unseen",
        "recipes/partition_logs/answering.py",
        "Redirected(request.id, request.epoch, was_seen)",
        "Redirected(request.id, request.epoch, False)",
        (suite(f"{REPEATING}::test_node_does_not_report_an_appended_request_as_unseen"),),
    ),
    Mutant(
        "traffic: a stopping node omits its requests in progress",
        "recipes/partition_logs/answering.py",
        "NodeStops(tuple(numbers))",
        "NodeStops(())",
        (suite(f"{REPEATING}::test_node_does_not_report_an_appended_request_as_unseen"),),
    ),
    Mutant(
        "traffic: a stop interrupts requests",
        "recipes/partition_logs/node.py",
        "if not working.done():",
        "if False:",
        (suite(f"{REPEATING}::test_drains_and_a_rolling_restart_leave_no_outcome_unknown"),),
    ),
    Mutant(
        "traffic: a drain interrupts requests",
        "recipes/partition_logs/comparing.py",
        "if self._said.drains and not",
        "if False and not",
        (suite(f"{REPEATING}::test_drains_and_a_rolling_restart_leave_no_outcome_unknown"),),
    ),
    Mutant(
        "traffic: a returning leader interrupts requests",
        "recipes/partition_logs/comparing.py",
        "if in_sync:",
        "if False:",
        (suite(f"{REPEATING}::test_drains_and_a_rolling_restart_leave_no_outcome_unknown"),),
    ),
    Mutant(
        "traffic: the end of a drain interrupts requests",
        "recipes/partition_logs/comparing.py",
        "await self._before_return()",
        "pass",
        (suite(f"{REPEATING}::test_drains_and_a_rolling_restart_leave_no_outcome_unknown"),),
    ),
    Mutant(
        "traffic: a read beyond the end returns nothing",
        "recipes/partition_logs/led.py",
        "if offset > (end := self.end):",
        "if (end := self.end) < 0:",
        (suite(f"{REQUESTS}::test_reading_beyond_the_end_raises"),),
    ),
    Mutant(
        "traffic: a former leader rejects its successor's offset",
        "recipes/partition_logs/led.py",
        "if not await self._is_current(self.number, self.epoch):",
        "if False:",
        (suite(f"{REQUESTS}::test_a_former_leader_does_not_reject_an_offset_from_its_successor"),),
    ),
    Mutant(
        "traffic: a log's client sends more than the node reads",
        "recipes/partition_logs/sending.py",
        "self.is_busy or self.is_slow",
        "self.is_slow",
        (suite(f"{FLOW}::test_client_sends_only_what_a_busy_node_reads"),),
    ),
    Mutant(
        "traffic: a standby's client sends more than the leader reads",
        "recipes/standby/client.py",
        " or is_at_limit(sent, self._sent_bytes)",
        "",
        (suite(f"{FLOW}::test_standby_takes_few_commands_from_a_client_while_it_cannot_commit"),),
    ),
    Mutant(
        "traffic: a log's client sends to a slow node",
        "recipes/partition_logs/sending.py",
        "self.is_busy or self.is_slow",
        "self.is_busy",
        (suite(f"{FLOW}::test_large_requests_wait_in_the_client_while_the_service_is_busy"),),
    ),
    Mutant(
        "traffic: busy partitions starve the others",
        "recipes/partition_logs/sending.py",
        "self._is_offering = True",
        "self.is_busy = False",
        (suite(f"{FLOW}::test_partitions_take_turns_when_a_client_is_at_its_limit"),),
    ),
    Mutant(
        "traffic: a service continues for a client that is not reading",
        "recipes/partition_logs/pacing.py",
        "while stream.is_full and pace.is_reading:",
        "while False:",
        (suite(f"{FLOW}::test_polls_that_end_together_wait_for_a_client_that_is_not_reading"),),
    ),
    Mutant(
        "traffic: an append returns late for a client that is not reading",
        "recipes/partition_logs/led.py",
        "set_reading(is_reading=False)",
        "pass",
        (suite(f"{FLOW}::test_only_reads_wait_for_a_client_that_is_not_reading"),),
    ),
    Mutant(
        "traffic: a request that timed out no longer counts",
        "recipes/partition_logs/sending.py",
        "not asked.has_response and stream is not None",
        "False",
        (suite(f"{FLOW}::test_requests_that_timed_out_count_until_the_node_has_finished_them"),),
    ),
    Mutant(
        "traffic: a request that was cancelled on the node counts as unseen",
        "recipes/partition_logs/answering.py",
        "_finish(stream, request, self._redirect(stream, request, was_seen=True))",
        "pass",
        (suite(f"{FLOW}::test_request_whose_task_was_cancelled_on_the_node_is_not_repeated"),),
    ),
    Mutant(
        "traffic: a log takes any number of bytes from a client",
        "recipes/partition_logs/answering.py",
        "stream.began(1, len(request.body))",
        "stream.began(1, 0)",
        (suite(f"{FLOW}::test_large_requests_wait_in_the_client_while_the_service_is_busy"),),
    ),
    Mutant(
        "traffic: any number of responses wait for the lease",
        "recipes/partition_logs/answering.py",
        "if stream.kept_bytes + size <= KEPT_BYTES_MAX:",
        "if True:",
        (suite(f"{FLOW}::test_responses_that_wait_for_the_lease_are_bounded"),),
    ),
    Mutant(
        "traffic: a stalled client suspends its requests forever",
        "net/streams.py",
        "call_later(STALLED_S, self._abort)",
        "call_later(STALLED_S, lambda: None)",
        (suite(f"{FLOW}::test_stalled_client_is_disconnected_so_that_its_requests_finish"),),
    ),
    Mutant(
        "traffic: a standby takes any number of bytes from a client",
        "recipes/standby/active.py",
        "len(orders.orders), sum(map(len, orders.orders))",
        "len(orders.orders), 0",
        (suite(f"{FLOW}::test_standby_takes_few_commands_from_a_client_while_it_cannot_commit"),),
    ),
    Mutant(
        "traffic: a standby responds to a slow client",
        "recipes/standby/answers.py",
        " and not self._stream.is_slow",
        "",
        (suite(f"{FLOW}::test_responses_beyond_the_queues_limit_are_reported_as_lost"),),
    ),
    Mutant(
        "traffic: a standby queues any number of responses",
        "recipes/standby/answers.py",
        "if self._bytes + size > QUEUED_BYTES_MAX:",
        "if False:",
        (suite(f"{FLOW}::test_responses_beyond_the_queues_limit_are_reported_as_lost"),),
    ),
    Mutant(
        "traffic: a standby's client ignores the size of responses",
        "recipes/standby/client.py",
        "room = self._window - sent",
        "room = ORDERS_SENT_MAX",
        (suite(f"{FLOW}::test_responses_and_outputs_of_a_standby_wait_for_their_readers"),),
    ),
    Mutant(
        "traffic: a repeated command gets another's number",
        "recipes/standby/client.py",
        "while numbers[-1] - numbers[0] >= len(numbers):",
        "while False:",
        (suite(f"{FLOW}::test_repeated_commands_keep_their_numbers_if_a_later_one_has_its_response"),),
    ),
)
