"""What keeps groups and cells. `api` is the protocol, `registry` finds an engine by URL, `conformance` defines one.

How a distant waiter (`Waiting.is_distant`) waits, and what still grows with the queue:

- etcd, ZooKeeper, Kubernetes and the built-in cluster: it watches the two members in front. On ZooKeeper, a candidate with
  `eligible` lists all members at each check. On Kubernetes, every process receives every renewal.
- PostgreSQL and Redis: a member that leaves notifies the next two (see `wakeups`). PostgreSQL wakes every listening backend.
  So neither announces a lock without waiters (see `quiet`).
- local: it is notified when the member in front leaves, or when it becomes second. Each change lists the directory of sockets.
- MySQL: it polls whether the row still contains a few members in front, so the server searches the row for each poll.

On PostgreSQL and MySQL it also watches the renewals of a few members in front. If they stop, it reads the whole queue, so that
the other sessions of a lost rack expire in one further round.
"""
