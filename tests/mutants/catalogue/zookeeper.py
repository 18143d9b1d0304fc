"""Faults of the ZooKeeper engine. Their killers need a real ZooKeeper."""

from typing import Final

from tests.mutants.catalogue.etcd import on_marks
from tests.mutants.mutant import Mutant, Suite, suite


def on_zookeeper(*tests: str) -> Suite:
    return suite(*(f"tests/engines/zookeeper/test_{test}" for test in tests))


ZOOKEEPER: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a woken candidate on ZooKeeper believes a server that lags behind",
        "engines/zookeeper/session_members.py",
        "node.zxid < newest or ",
        "",
        (on_zookeeper("engine.py::test_a_woken_candidate_learns_by_reads_that_it_is_first"),),
        promises=("P1",),
    ),
    Mutant(
        "skipping: on ZooKeeper, a mark can be set after the member in front has left",
        "engines/zookeeper/session_members.py",
        "(answer.behind, member.id)",
        "(member.id,)",
        (on_marks("a_late_request_for_a_mark_does_not_mark_a_holder"),),
    ),
    Mutant(
        "skipping: on ZooKeeper, a claim overlooks a skip since its list",
        "engines/zookeeper/session_members.py",
        "if isinstance(as_read(node), NoNode):",
        "if False:",
        (on_marks("a_skip_between_the_list_and_the_removal_of_the_mark_fails_the_claim"),),
    ),
    Mutant(
        "skipping: on ZooKeeper, a woken waiter keeps its mark",
        "engines/zookeeper/session_members.py",
        "                await self._unmark(requests, member)\n        except",
        "                pass\n        except",
        (on_marks("a_claim_through_another_engine_removes_the_mark[zookeeper-succeed]"),),
    ),
    Mutant(
        "a session on ZooKeeper is attached through a server that shortens it",
        "engines/zookeeper/renewal.py",
        "        if granted_ms != timeout_ms:\n",
        "        if False:\n",
        (on_zookeeper("bounds.py::test_no_server_shortens_a_session"),),
        promises=("P10",),
    ),
    Mutant(
        "a session on ZooKeeper that was shortened is held on to",
        "engines/zookeeper/renewal.py",
        "    if made.attached.timeout_ms != timeout_ms:",
        "    if False:",
        (on_zookeeper("bounds.py::test_a_holder_gives_up_a_session_that_was_shortened"),),
        promises=("P10",),
    ),
    Mutant(
        "a session on ZooKeeper needs a second connection for each renewal",
        "engines/zookeeper/session_requests.py",
        "instead=attempt >= len(self._hosts)",
        "instead=False",
        (on_zookeeper("bounds.py::test_a_session_is_renewed_at_the_limit_of_connections"),),
        promises=("P18",),
    ),
    Mutant(
        "who saw a ZooKeeper before its restore leads by a member of before",
        "engines/zookeeper/history.py",
        "        if first < asked_after and group in self._firsts:",
        "        if False and group in self._firsts:",
        (on_zookeeper("restored.py::test_members_of_before_do_not_lead_again"),),
        promises=("P31",),
    ),
    Mutant(
        "a new connection to ZooKeeper forgets what the process saw",
        "engines/zookeeper/engine.py",
        "KazooConnection(settings), remembered(settings)\n",
        "KazooConnection(settings)\n",
        (on_zookeeper("restored.py::test_members_of_before_do_not_lead_again"),),
        promises=("P31",),
    ),
    Mutant(
        "a session on ZooKeeper is ended without the login that is demanded",
        "engines/zookeeper/session_connection.py",
        "    if settings.login is not None:  # servers may demand a login for every request, also for this\n",
        "    if False:\n",
        (on_zookeeper("refusals.py::test_a_session_ends_where_a_login_is_demanded"),),
        promises=("P39",),
    ),
    Mutant(
        "a quota of ZooKeeper's is asked again as if nobody knew",
        "engines/zookeeper/refusals.py",
        "    wire.QUOTA_EXCEEDED: (\n        Overloaded,",
        "    wire.QUOTA_EXCEEDED: (\n        OutcomeUnknown,",
        (on_zookeeper("refusals.py::test_who_leads_can_go_when_a_quota_is_used_up"),),
    ),
    Mutant(
        "a session on ZooKeeper uses a connection that was idle for minutes",
        "engines/zookeeper/session_requests.py",
        "now_s - self._used_s > IDLE_S_MAX",
        "False",
        (on_zookeeper("silence.py::test_a_connection_that_a_balancer_forgot_delays_no_resignation"),),
        promises=("P41",),
    ),
    Mutant(
        "reads on ZooKeeper keep a connection that timed out",
        "engines/zookeeper/kazoo_connection.py",
        "        self._reconnect_if_silent()\n",
        "",
        (on_zookeeper("silence.py::test_after_a_timeout_the_next_read_uses_a_new_connection"),),
    ),
    Mutant(
        "kazoo's thread ends after a skipped response",
        "engines/zookeeper/kazoo_client.py",
        "    retry.retry_exceptions = (Exception,)\n",
        "",
        (
            on_zookeeper(
                "lost_answers.py::test_write_whose_response_is_skipped_is_confirmed_in_the_same_session"
            ),
        ),
    ),
    Mutant(
        "kazoo's error for a skipped response counts as a result",
        "engines/zookeeper/kazoo_connection.py",
        "isinstance(result, Exception)",
        "isinstance(result, _LOST)",
        (on_zookeeper("lost_answers.py::test_request_that_gets_the_next_ones_response_counts_as_lost"),),
    ),
    Mutant(
        "kazoo blocks its caller during an outage",
        "engines/zookeeper/kazoo_client.py",
        "(_Wakeups(),) * 2",
        "socket.socketpair()",
        (
            on_zookeeper(
                "kazoo_client.py::test_requests_during_an_outage_do_not_block_and_are_answered_afterwards"
            ),
        ),
    ),
    Mutant(
        "kazoo isn't started again after a shortage",
        "engines/zookeeper/kazoo_connection.py",
        "            self._fail(error)\n",
        "            raise\n",
        (on_zookeeper("kazoo_client.py::test_idle_engine_reports_a_shortage_and_connects_after_it"),),
    ),
    Mutant(
        "kazoo isn't started again after a rejected login",
        "engines/zookeeper/kazoo_connection.py",
        "self._login or self._has_failed",
        "self._login",
        (
            on_zookeeper(
                "kazoo_client.py::test_engine_reports_a_rejected_login_and_connects_once_it_is_accepted"
            ),
        ),
    ),
    Mutant(
        "kazoo overlooks a response in the TLS buffer",
        "engines/zookeeper/kazoo_client.py",
        "each.pending()",
        "False",
        (on_zookeeper("tls.py::test_kazoo_reads_two_responses_from_one_tls_record"),),
    ),
    Mutant(
        "kazoo's connections reuse request numbers",
        "engines/zookeeper/kazoo_client.py",
        "next(fresh_xids())",
        "0",
        (
            on_zookeeper(
                "moved_session.py::test_write_after_reconnecting_does_not_get_the_result_of_a_lost_write"
            ),
        ),
    ),
    Mutant(
        "a conditional write on ZooKeeper overwrites a cell that was pruned and rewritten since its read",
        "engines/zookeeper/cell_steps.py",
        "if write.expected_version and self.claimed is None]",
        "if False]",
        (
            on_zookeeper(
                "load.py::test_a_conditional_write_fails_if_the_cell_was_pruned_and_rewritten_since_its_read"
            ),
        ),
    ),
    Mutant(
        "a conditional write on ZooKeeper that may not create a pin overlooks a prune",
        "engines/zookeeper/cell_steps.py",
        "        if all(pinned):",
        "        if True:",
        (on_zookeeper("refusals.py::test_a_conditional_write_without_a_pin_notices_a_prune"),),
    ),
    Mutant(
        "a session on ZooKeeper gets more nodes than the servers can remove",
        "engines/zookeeper/limits.py",
        "self._bytes + size > SESSION_BYTES_MAX",
        "False",
        (on_zookeeper("limits.py::test_a_full_session_keeps_working_and_gets_room_by_leaving"),),
    ),
    Mutant(
        "a join on ZooKeeper whose response was lost doesn't count toward the session's limit",
        "engines/zookeeper/session_members.py",
        "except EngineUnavailable, Overloaded, NotAllowed:",
        "except IncumbentError:",
        (on_zookeeper("limits.py::test_a_failed_join_counts_only_if_it_may_have_been_done"),),
    ),
    Mutant(
        "kazoo's session on ZooKeeper gets any number of pins",
        "engines/zookeeper/pins.py",
        "self._bytes + size > PINS_BYTES_MAX",
        "False",
        (on_zookeeper("limits.py::test_pins_are_limited_and_their_room_is_reused"),),
    ),
    Mutant(
        "a new session on ZooKeeper passes for the one that was to be continued",
        "engines/zookeeper/session_connection.py",
        "    if session and attached.session != session:",
        "    if False:",
        (on_zookeeper("new_sessions.py::test_no_term_begins_on_a_server_that_cannot_continue_a_session"),),
        promises=("P10",),
    ),
    Mutant(
        "a term on ZooKeeper begins before the server has continued a session",
        "engines/zookeeper/sessions.py",
        "        self._has_renewed = False\n",
        "        self._has_renewed = True\n",
        (on_zookeeper("new_sessions.py::test_no_term_begins_on_a_server_that_cannot_continue_a_session"),),
        promises=("P10",),
    ),
)
