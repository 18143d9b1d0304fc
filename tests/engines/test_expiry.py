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
    assert (seen.needs_probe("s", 29), seen.needs_probe("s", 30)) == (False, True)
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


def read(seen, at_ns):
    seen.asking(at_ns)
    seen.responded(at_ns)


def test_reads_do_not_end_an_outage_of_writes():
    seen = watching()
    seen.write_failed(10)
    for at_ns in range(10, 500, 10):
        read(seen, at_ns)
        assert seen.needs_probe("s", at_ns)
    seen.renewed(499, 500)
    assert (seen.next_ns, seen.needs_probe("s", 500)) == (590, False)


def test_failed_reads_during_an_outage_of_writes_do_not_use_up_the_grace():
    seen = watching()
    seen.write_failed(10)
    for number in range(1, 10):
        fail(seen, number * 50 - 1, number * 50)
    seen.renewed(999, 1000)
    assert seen.next_ns == 1090


def test_a_renewal_that_hangs_beside_successful_reads_is_an_outage():
    seen = watching()
    for at_ns in range(10, 500, 10):
        read(seen, at_ns)
    seen.renewed(10, 500)
    assert seen.next_ns == 590


def test_an_outage_of_writes_counts_from_the_last_renewal_if_only_its_end_was_noticed():
    seen = watching()
    read(seen, 90)
    seen.write_failed(91)
    seen.renewed(92, 93)
    assert seen.next_ns == 183


def test_failed_writes_between_regular_renewals_do_not_postpone_the_end():
    seen = watching()
    for at_ns in (31, 62, 93):
        seen.write_failed(at_ns - 1)
        seen.renewed(at_ns, at_ns)
    assert list(seen.due(93)) == ["s"]


def test_outages_of_writes_postpone_the_end_only_a_few_times():
    seen = watching()
    for number in range(1, 10):
        seen.write_failed(number * 50 - 1)
        seen.renewed(number * 50, number * 50)
    assert seen.next_ns == OUTAGES_MAX * 50 + 90


def test_a_write_that_failed_before_the_holders_last_renewal_does_not_postpone_its_end():
    seen = watching()
    seen.write_failed(10)
    read(seen, 20)
    seen.see("s", 2, SERVER, 90, now_ns=20)
    seen.renewed(110, 111)
    assert list(seen.due(111)) == ["s"]


def test_a_client_that_may_only_read_grants_time_after_an_outage_and_not_after_a_denial():
    seen = watching()
    seen.write_failed(90)
    seen.write_denied(500)
    assert seen.next_ns == 590
    seen.write_denied(590)
    assert list(seen.due(590)) == ["s"]
