"""Leader election on any engine: a candidate waits in a queue, leads while its lease holds, and leaves.

Programs use the objects in `connect`, `election`, `term` and `operations`. docs/internals/architecture.md describes
the folders, and follows a campaign through them.
"""
