"""The same for code that blocks, with the work in this thread."""

import sys
import threading

import incumbent
from incumbent.recipes.blocking import Lock, Membership, Schedule, Semaphore

URL = f"local://{sys.argv[1]}/blocking"

with incumbent.blocking.connect(URL, ttl=30.0) as cluster:
    election = cluster.election("scheduler", candidate="node-a", fenced=True)
    with election.campaign() as term:
        for _ in range(3):
            term.check()  # raises LeadershipLost
        assert election.leader().candidate == "node-a"
    with election.try_campaign(30) as term:
        assert term is not None

    def work(term):
        term.check()
        return "done"

    def standby(stop):
        while not stop.wait(1.0):
            pass

    assert election.run(work, standby=standby) == "done"
    with Lock(cluster, "backup").hold() as term:
        term.check()
    with Semaphore(cluster, "transcoders", 3).hold() as slot:
        slot.term.check()
        assert slot.fence == f"transcoders#{slot.number}"
    workers = Membership(cluster, "workers")
    with workers.join("10.0.0.7:8000"):
        for news in workers.watch():
            assert [peer.metadata for peer in news.members] == [b"10.0.0.7:8000"]
            break
    ticked = threading.Event()

    def report(tick, term):
        term.check()
        ticked.set()
        raise KeyError(tick.at)  # ends `run`

    try:
        Schedule(cluster, "report", every=0.2).run(report)
    except KeyError:
        assert ticked.is_set()
