# test_reports.py
import pytest

import incumbent
from reports import send_reports


def test_paused_leader_stops_sending(election_engine):
    sent = []

    def send(number):
        sent.append(number)
        if number == 3:
            election_engine.pass_time(30)  # as if the process had been paused for 30 s

    with pytest.raises(incumbent.LeadershipLost):
        send_reports(election_engine.url, send)
    assert sent == [0, 1, 2, 3]


def test_partitioned_leader_is_replaced(election_engine):
    sent = []
    with incumbent.blocking.connect(election_engine.url) as old, pytest.raises(incumbent.LeadershipLost):
        with old.election("reports").campaign() as term, election_engine.cut_off():
            election_engine.pass_time(30)
            send_reports(election_engine.url, sent.append)  # opens a new connection, and leads
            term.check()
    assert len(sent) == 100
