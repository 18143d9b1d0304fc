# test_reports.py
import pytest

import incumbent
from reports import client, send_reports


@pytest.fixture(autouse=True)
def redirect(election_engine):
    election_engine.redirect(client)


def test_paused_holder_stops_sending(election_engine):
    sent = []

    def send(number):
        sent.append(number)
        if number == 3:
            election_engine.pass_time(60)  # longer than the TTL

    with pytest.raises(incumbent.LeadershipLost):
        send_reports(send)
    assert sent == [0, 1, 2, 3]


def test_partitioned_holder_is_replaced(election_engine):
    sent = []
    with incumbent.Client(election_engine.url) as other, pytest.raises(incumbent.LeadershipLost):
        with other.lock("reports"), election_engine.cut_off():
            election_engine.pass_time(60)
            send_reports(sent.append)  # connects now, and gets the lock
    assert len(sent) == 100
