"""Leader election on any engine: a candidate waits in a queue, leads while its lease holds, and leaves.

The modules at this level are the objects that programs use: `connect`, `election`, `term` and `operations`. The folders are:

- `campaign`: one candidacy. `candidate` joins the queue, then claims, decides and waits until it is first. `campaign` runs the
  leader's block and cancels it. `monitor` ends a term early if the engine, an operator or the health check requires it.
- `session`: the session with the engine. `keepalive` renews it, which extends the lease.
- `rules`: decisions without I/O, such as when a lease ends (`lease`) and who leads next (`preference`).
- `view`: reads an election's queue, and writes its control and history cells.
- `supervision`: the leader's work and its health check.
- `support`: the clock, background tasks, retries and listeners.
- `blocking`: the same API for threads.

docs/internals/architecture.md follows a campaign through these, step by step.
"""
