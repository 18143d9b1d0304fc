# reports.py
import incumbent


def send_reports(url, send):
    with incumbent.blocking.connect(url, ttl=10) as cluster:
        with cluster.election("reports").campaign() as term:
            for number in range(100):
                term.check()  # raises LeadershipLost once this process no longer leads
                send(number)
