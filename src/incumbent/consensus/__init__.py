"""PURE. Agreement on a log. `api` is the one interface, and `protocols` the table of what is behind it. `leader_log` has what all
protocols share in which voters copy the log of one leader.

To add a protocol:

1. Create a package whose `protocol.py` defines `PROTOCOL`, a `ConsensusProtocol`, and register it in `protocols`.
2. Run ``incumbent simulate --protocol NAME --seeds 1000``. The simulator corrupts the `chunk` field of messages, so use
   that name for the bytes of a snapshot.
3. Declare what each message promises in ``tests/sim/explorer/protocols.py``, and run
   ``make explore ARGS="--protocol NAME"``.
"""
