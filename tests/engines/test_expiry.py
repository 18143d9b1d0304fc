"""When an observer may end a session, with and without outages."""

import pytest

from incumbent.engines.expiry import OUTAGES_MAX, SIGHTINGS_MAX, Sightings
from incumbent.engines.postgres.queries import ServerRun

SERVER = ServerRun("uuid", 1, "monday")


def watching(lasts_ns=90):
    seen = Sightings()
    seen.responded(0)
    seen.see("s", 1, SERVER, lasts_ns, now_ns=0)
    return seen


def fail(seen, at_ns, until_ns):
    seen.asking(at_ns)
    seen.failed()
    seen.asking(until_ns)
    seen.responded(until_ns)


def test_a_session_that_is_seen_for_the_first_time_gets_its_whole_time():
    """P17, P45: however often it was renewed before."""
    seen = Sightings()
    assert seen.see("s", 4711, SERVER, lasts_ns=100, now_ns=1000).ends_ns == 1100
    assert not seen.due(1099)
    assert list(seen.due(1100)) == ["s"]


def test_each_session_lasts_for_its_holders_time():
    """P15."""
    seen = Sightings()
    seen.see("long", 1, SERVER, lasts_ns=900, now_ns=0)
    seen.see("short", 1, SERVER, lasts_ns=100, now_ns=0)
    assert list(seen.due(899)) == ["short"]


def test_an_unchanged_state_keeps_its_time_and_a_new_one_starts_again():
    """P45."""
    seen = watching(100)
    assert (seen.see("s", 1, SERVER, 100, now_ns=60).ends_ns, seen.get("s").was_renewed) == (100, False)
    assert (seen.see("s", 2, SERVER, 100, now_ns=70).ends_ns, seen.get("s").was_renewed) == (170, True)
    assert not seen.due(169)


@pytest.mark.parametrize("change", [{"timeline": 2}, {"started": "tuesday"}, {"uuid": "other"}])
def test_the_same_state_on_another_server_starts_again(change):
    """P45: a promoted standby may lack renewals, and then shows a counter that was seen long ago."""
    again = watching(100).see("s", 1, SERVER._replace(**change), 100, now_ns=90)
    assert (again.ends_ns, again.was_renewed) == (190, False)


def test_a_forgotten_session_is_not_due():
    seen = watching(100)
    assert seen.next_ns == 100
    seen.forget("s")
    assert (seen.get("s"), seen.next_ns, seen.due(1000)) == (None, None, {})
    for number in range(SIGHTINGS_MAX + 1):
        seen.see(number, 1, SERVER, 100, now_ns=0)
    assert seen.get(0) is None
    assert len(seen.due(100)) == SIGHTINGS_MAX


def test_a_holder_gets_its_whole_time_after_an_outage():
    seen = watching()
    fail(seen, 10, 500)
    assert (seen.due(589), list(seen.due(590))) == ({}, ["s"])


def test_a_request_that_hangs_is_an_outage_even_if_it_is_cancelled_or_succeeds():
    seen = watching()
    seen.asking(10)
    seen.asking(495)
    seen.responded(500)
    assert seen.next_ns == 590


def test_an_outage_counts_from_the_last_response_if_only_its_end_was_noticed():
    seen = watching()
    fail(seen, 499, 500)
    assert seen.next_ns == 590


def test_time_without_requests_is_no_outage():
    seen = watching()
    assert (seen.is_in_contact(29), seen.is_in_contact(30)) == (True, False)
    seen.asking(499)
    seen.responded(500)
    assert list(seen.due(500)) == ["s"]


def test_short_failures_neither_postpone_the_end_nor_use_up_the_grace():
    seen = watching()
    for at_ns in range(0, 80, 10):
        fail(seen, at_ns, at_ns + 10)
    assert seen.next_ns == 90
    fail(seen, 85, 500)
    assert seen.next_ns == 590


def test_a_bad_connection_postpones_the_end_only_a_few_times():
    seen = watching()
    for number in range(1, 10):
        fail(seen, number * 50 - 1, number * 50)
    assert seen.next_ns == OUTAGES_MAX * 50 + 90


def test_every_restart_that_the_server_reports_postpones_the_end():
    seen = watching()
    for number in range(1, 10):
        seen.restarted(number * 50)
    assert seen.next_ns == 540
