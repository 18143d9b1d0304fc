"""Faults in how a client reaches the leader through a follower."""

from tests.mutants.mutant import Mutant, suite

RELAY = "voter/serving/relay.py"
CALLS = "voter/serving/calls.py"
CLIENT = "voter/client/client.py"
SIMULATION = suite("tests/sim/test_cut_links.py::test_terms_last_and_work_continues_behind_cut_links")


def mutant(name, file, text, instead, test):
    return Mutant(f"relay: {name}", file, text, instead, (suite(f"tests/voter/test_relay.py::test_{test}"),))


RELAYS = (
    Mutant(
        "relay: a follower only redirects",
        RELAY,
        "        return leader if call.relay else None",
        "        return None",
        (SIMULATION,),
    ),
    Mutant(
        "relay: a client never asks for it",
        CLIENT,
        "relay=name != wanted",
        "relay=False",
        (SIMULATION,),
    ),
    mutant(
        "a former leader that hangs is chosen",
        "voter/client/pool.py",
        "responding or everybody",
        "everybody",
        "a_request_for_the_new_leader_is_not_relayed_by_the_one_that_hangs",
    ),
    mutant(
        "a failed dial counts after an election",
        "voter/client/pool.py",
        "        self._awaited_until_s.pop(leader, None)\n",
        "",
        "a_request_for_the_new_leader_is_not_relayed_by_the_one_that_hangs",
    ),
    mutant(
        "the leader checks the follower's permissions",
        CLIENT,
        "caller.ask(request, origin=origin)",
        "caller.ask(request)",
        "a_relayed_request_has_the_permissions_of_its_client",
    ),
    mutant(
        "any client can vouch for a certificate",
        "voter/transport/access.py",
        "frozenset(origin.names) if self._is_node(sender) else None",
        "frozenset(origin.names)",
        "a_client_cannot_borrow_a_certificate",
    ),
    mutant(
        "a listing ends at a short page",
        CALLS,
        "if found and not visible and",
        "if len(found) == query.limit and not visible and",
        "a_listing_continues_after_a_short_page_that_the_follower_hides",
    ),
    mutant(
        "a digest gets the follower's certificate",
        RELAY,
        "isinstance(call.request.command, ReportDigest)",
        "False",
        "digests_and_relayed_requests_are_never_relayed",
    ),
    mutant(
        "a request is relayed twice",
        RELAY,
        " or call.origin is not None",
        "",
        "digests_and_relayed_requests_are_never_relayed",
    ),
    mutant(
        "a lost response becomes a rejection",
        RELAY,
        "            return RequestUnknown()",
        "            return RequestRefused(RefusedReason.NOT_LEADER)",
        "a_command_whose_response_is_lost_is_unknown_and_sent_once",
    ),
)
