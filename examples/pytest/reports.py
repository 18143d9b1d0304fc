# reports.py
import incumbent

client = incumbent.Client("postgresql://db.internal/app")


def send_reports(send):
    with client.lock("reports") as term:
        for number in range(100):
            term.check()  # raises LeadershipLost once the lock is lost
            send(number)
