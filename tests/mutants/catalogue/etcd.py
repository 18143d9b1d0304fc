"""Faults of the etcd engine. Their killers need a real etcd."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, Suite, suite

MEMBERS: Final = "engines/etcd/members.py"
STORE: Final = "engines/etcd/store.py"
SIGHT: Final = "engines/etcd/history.py"
ENGINE: Final = "engines/etcd/engine.py"
LEASES: Final = "engines/etcd/leases.py"
URL: Final = "tests/engines/test_etcd_url.py"


def on_etcd(*tests: str) -> Suite:
    return suite(*(f"tests/engines/test_etcd_{test}" for test in tests))


ETCD: Final[tuple[Mutant, ...]] = (
    Mutant(
        "an etcd's claim does not look at who came before",
        MEMBERS,
        "        return mine, Condition(start, Compare.CREATE, Is.GREATER, member.revision - 1, end), same\n",
        "        return mine, same\n",
        (on_etcd("conformance.py::test_the_etcd_engine_conforms[check_only_the_first_claims]"),),
        promises=("P7",),
    ),
    Mutant(
        "an etcd's claim does not look whether its own key is there",
        MEMBERS,
        "    return Condition(key, Compare.CREATE, Is.EQUAL, revision)",
        "    return Condition(key, Compare.CREATE, Is.LESS, revision + 1)",
        (on_etcd("conformance.py::test_the_etcd_engine_conforms[check_leave_compares_the_revision]"),),
        promises=("P1", "P48"),
    ),
    Mutant(
        "keys of groups below an etcd's group stand in its queue",
        MEMBERS,
        '(kv for kv in found.kvs if b"/" not in kv.key[start:])',
        "(kv for kv in found.kvs if start)",
        (on_etcd("engine.py::test_what_lies_deeper_is_not_in_the_queue"),),
        promises=("P5",),
    ),
    Mutant(
        "a raised incarnation of an etcd ends no term",
        MEMBERS,
        "        same = Condition(self.layout.incarnation_key, Compare.MOD, Is.LESS, member.revision)\n",
        "        same = mine\n",
        (on_etcd("restored.py::test_a_bump_ends_what_was_before"),),
        promises=("P31",),
    ),
    Mutant(
        "a join that got stuck in an etcd brings back who has left",
        MEMBERS,
        "                Condition(left, Compare.MOD, Is.LESS, since + 1),\n",
        "",
        (on_etcd("lost_answers.py::test_a_late_join_brings_nobody_back"),),
        promises=("P2",),
    ),
    Mutant(
        "a delayed join on etcd passes once its mark was replaced",
        MEMBERS,
        "                Condition(self.layout.left_any_key(lease), Compare.MOD, Is.LESS, since + 1),\n",
        "",
        (on_etcd("load.py::test_a_delayed_join_stays_void_after_its_mark_was_replaced"),),
        promises=("P2",),
    ),
    Mutant(
        "who stands in an etcd's group overlooks who is there",
        MEMBERS,
        " if alone else None\n",
        " if mine else None\n",
        (
            on_etcd("engine.py::test_who_stands_behind_others_does_not_claim"),
            on_etcd("conformance.py::test_the_etcd_engine_conforms[check_those_who_stand_at_once]"),
        ),
        promises=("P7",),
    ),
    Mutant(
        "a stand that got stuck in an etcd brings back who has left",
        MEMBERS,
        "            asked.conditions,\n",
        "            asked.conditions[:1],\n",
        (on_etcd("lost_answers.py::test_a_late_join_brings_nobody_back"),),
        promises=("P2",),
    ),
    Mutant(
        "a renewal counts although etcd's leader changed meanwhile",
        STORE,
        "    return before.get(first.member) == first.term == last.term\n",
        "    return True\n",
        (on_etcd("engine.py::test_a_renewal_across_a_change_of_term_is_not_counted"),),
        promises=("P12",),
    ),
    Mutant(
        "a renewal is proven by a read that may be stale",
        STORE,
        "        if self._may_read_stale[endpoint]:\n",
        "        if False:\n",
        (on_etcd("engine.py::test_a_renewal_goes_through_the_log_where_reads_may_be_stale"),),
        promises=("P12",),
    ),
    Mutant(
        "an etcd's page in HTML is an answer",
        "engines/etcd/refusals.py",
        "        if status == 200 and isinstance(result, dict):\n",
        "        if isinstance(result, dict):\n",
        (on_etcd("answers.py"),),
        promises=("P77",),
    ),
    Mutant(
        "a refusal of etcd 3.6 is an answer",
        "engines/etcd/refusals.py",
        'or (status != 200 and told.get("code") in _GRPC_CODES)',
        'or (status != 200 and "error" in told)',
        (on_etcd("answers.py"),),
    ),
    Mutant(
        "who leads on a full etcd cannot resign",
        ENGINE,
        "self._submit(command, free=unmarked)",
        "self._submit(command)",
        (on_etcd("engine.py::test_who_leads_on_a_full_etcd_can_resign"),),
    ),
    Mutant(
        "what an etcd did and refused for space was certainly not done",
        STORE,
        "        if result.succeeded and not free.then:\n",
        "        if not free.then:\n",
        (on_etcd("lost_answers.py::test_idempotent_calls_are_asked_again"),),
        promises=("P2", "P3"),
    ),
    Mutant(
        "a session that a restored backup brought back goes on",
        SIGHT,
        "        return revision < self.since\n",
        "        return False\n",
        (suite(URL),),
        promises=("P31",),
    ),
    Mutant(
        "a login is asked for again while the first one is under way",
        "engines/etcd/login.py",
        "                return await asyncio.shield(self._asking)\n",
        "                return await self._asking\n",
        (on_etcd("logins.py::test_a_login_goes_on_when_nobody_waits"),),
    ),
    Mutant(
        "a revision that went back is nothing to wonder at",
        SIGHT,
        "        if linearizable and 0 < header.revision < mark.revision:\n",
        "        if False:\n",
        (suite(URL),),
        promises=("P31",),
    ),
    Mutant(
        "an etcd that was restored is led on at once",
        SIGHT,
        "        self.needs = self.incarnation + 1\n",
        "        self.needs = 0\n",
        (suite(URL),),
        promises=("P31",),
    ),
    Mutant(
        "seconds that an etcd gave without being asked are taken",
        ENGINE,
        "        if granted != total_s:\n",
        "        if False:\n",
        (on_etcd("engine.py::test_less_than_this_etcd_gives_is_refused_and_leaves_nothing"),),
        promises=("P16",),
    ),
    Mutant(
        "two sessions may share an etcd's lease",
        ENGINE,
        "        if found.value == value:\n",
        "        if found:\n",
        (on_etcd("engine.py::test_a_lease_id_that_another_session_has_is_left_to_it"),),
        promises=("P6",),
    ),
    Mutant(
        "a login that ran out is final",
        "engines/etcd/gateway.py",
        "            if not self.settings.user or reason_of(refusal) is not RefusalReason.TOKEN_BAD:\n",
        "            if True:\n",
        (on_etcd("logins.py::test_a_token_that_runs_out_ends_nothing"),),
        promises=("P48",),
    ),
    Mutant(
        "requests to an etcd wait for ever for a place",
        "engines/etcd/gateway.py",
        "            async with asyncio.timeout(timeout_s):\n                await self._places",
        "            async with asyncio.timeout(None):\n                await self._places",
        (on_etcd("engine.py::test_requests_wait_for_others_and_not_for_ever"),),
    ),
    Mutant(
        "a renewed certificate reaches no connection to an etcd",
        "engines/etcd/gateway.py",
        "        if tls is not self._tls:\n",
        "        if tls is None:\n",
        (on_etcd("logins.py::test_tls_both_ways"),),
    ),
    Mutant(
        "a watch waits for a member that serves no more",
        "engines/etcd/watches.py",
        '                self._lose(endpoint, f"its member does not serve: {error}")\n',
        "                error.add_note(str(endpoint))\n",
        (on_etcd("watches.py::test_a_watch_of_a_member_that_is_stopped_ends_in_time"),),
        promises=("P38",),
    ),
    Mutant(
        "a session keeps a lease that etcd's deposed leader knows",
        LEASES,
        "lease.term < renewal.term and self._store.may_revoke_early",
        "False",
        (on_etcd("moves.py::test_a_leader_outlasts_a_stalled_disk_of_etcds_leader"),),
        promises=("P58",),
    ),
    Mutant(
        "sessions move on an etcd without the fault",
        LEASES,
        " and self._store.may_revoke_early",
        "",
        (on_etcd("moves.py::test_only_affected_versions_move_and_only_after_an_election"),),
        promises=("P58",),
    ),
    Mutant(
        "an interrupted move to a new lease is forgotten",
        LEASES,
        "                await self._move_keys(session, lease.source, lease.id, left_s)\n                lease.source = None\n",
        "                source, lease.source = lease.source, None\n                await self._move_keys(session, source, lease.id, left_s)\n",
        (on_etcd("moves.py::test_an_interrupted_move"),),
        promises=("P58",),
    ),
    Mutant(
        "a session outlives the lease that its members were under",
        LEASES,
        "            if attached is None:\n",
        "            if False:\n",
        (on_etcd("moves.py::test_an_interrupted_move"),),
        promises=("P58",),
    ),
    Mutant(
        "only a session's first lease is revoked",
        LEASES,
        "    if reference.root is None:\n",
        "    if True:\n",
        (on_etcd("moves.py::test_a_moved_session_can_be_ended"),),
        promises=("P58",),
    ),
    Mutant(
        "a moved session's first lease is not restored",
        LEASES,
        "                if lease.id != session:\n",
        "                if False:\n",
        (on_etcd("moves.py::test_an_earlier_release_evicts_a_moved_member_and_reads_its_reference"),),
        promises=("P58",),
    ),
    Mutant(
        "a join passes under a lease that its session has left",
        MEMBERS,
        "                Condition(session, Compare.LEASE, Is.EQUAL, under),\n",
        "",
        (on_etcd("moves.py::test_no_later_request_puts_a_member_under_the_old_lease"),),
        promises=("P58",),
    ),
    Mutant(
        "an update puts a member under its first lease",
        MEMBERS,
        "PutKey(key, value, SAME_LEASE)",
        "PutKey(key, value, lease_of(member.id))",
        (on_etcd("moves.py::test_no_later_request_puts_a_member_under_the_old_lease"),),
        promises=("P58",),
    ),
    Mutant(
        "a moved member cannot be removed",
        ENGINE,
        "                if result.code is KvResultCode.LEASE_NOT_FOUND:  # the",
        "                if False:  # the",
        (on_etcd("moves.py::test_a_moved_member_can_be_removed"),),
        promises=("P58",),
    ),
)
