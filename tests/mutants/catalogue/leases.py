"""Faults of when leases run out, as the voters see it."""

from typing import Final

from tests.mutants.mutant import WORLDS, Mutant, suite

NODE: Final = "node/node.py"
DEADLINES: Final = "node/leases.py"
MACHINE: Final = "kv/machine.py"
OF_NODE: Final = (suite("tests/node/test_node.py"),)
OF_ALONE: Final = (suite("tests/node/test_alone.py"),)
OF_CHECKPOINTS: Final = (suite("tests/node/test_checkpoints.py"),)
OF_MACHINE: Final = (suite("tests/kv/test_machine.py", "tests/kv/test_sessions.py"),)

LEASES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a new leader does not give leases their full time",
        DEADLINES,
        "                live.renewed(now_ns + TAKEOVER_NS)",
        "                live.renewed(now_ns - 3 * ttl_ns // 4)",
        (*WORLDS, *OF_NODE),
        promises=("P59",),
    ),
    Mutant(
        "a new leader does not wait for what the former one answered alone",
        DEADLINES,
        "                live.renewed(now_ns + TAKEOVER_NS)",
        "                live.renewed(now_ns)",
        OF_ALONE,
        promises=("P59",),
    ),
    Mutant(
        "a leader counts from the arrival of the last answers how long it may answer alone",
        "consensus/leader_log/leading.py",
        "state.reads.heard(sender, sent_ns,",
        "state.reads.heard(sender, state.now_ns,",
        OF_ALONE,
        promises=("P59",),
    ),
    Mutant(
        "one voter's answer lets a leader answer alone",
        "consensus/reads.py",
        "max(self.led_ns, reached(membership, self._sent_ns | {leader: now_ns}))",
        "max(self.led_ns, sent_ns)",
        OF_ALONE,
        promises=("P59",),
    ),
    Mutant(
        "a leader without a majority answers renewals alone for ever",
        DEADLINES,
        "        if received_ns >= self.alone_until_ns or live is None",
        "        if live is None",
        OF_ALONE,
        promises=("P59",),
    ),
    Mutant(
        "a leader answers alone although an older release may lead next",
        DEADLINES,
        "        if level >= ALONE_LEVEL:",
        "        if level >= 0:",
        OF_ALONE,
        promises=("P59",),
    ),
    Mutant(
        "a leader answers alone after a checkpoint",
        DEADLINES,
        " or live.checkpointed or lease in self._expiring:",
        " or lease in self._expiring:",
        OF_ALONE,
        promises=("P59",),
    ),
    Mutant(
        "a leader renews alone what is expiring",
        DEADLINES,
        " or live.checkpointed or lease in self._expiring:",
        " or live.checkpointed:",
        OF_ALONE,
        promises=("P58",),
    ),
    Mutant(
        "a checkpoint says that all time is left",
        DEADLINES,
        "                due.left_ns.append((lease, left_ns))",
        "                due.left_ns.append((lease, live.ttl_ns))",
        OF_CHECKPOINTS,
        promises=("P59",),
    ),
    Mutant(
        "the first renewal after a checkpoint is not put into the log",
        NODE,
        "        elif self._leases.checkpointed(renewal.lease):",
        "        elif False:",
        OF_CHECKPOINTS,
        promises=("P59",),
    ),
    Mutant(
        "a checkpoint of an older term is carried out",
        MACHINE,
        "        if not own:\n            return KvResultCode.EXPIRE_STALE",
        "        if False:\n            return KvResultCode.EXPIRE_STALE",
        OF_MACHINE,
        promises=("P59",),
    ),
    Mutant(
        "an expiry of an older term is carried out",
        MACHINE,
        "self._end(lease) if proposed == term else KvResultCode.EXPIRE_STALE",
        "self._end(lease)",
        OF_MACHINE,
        promises=("P58",),
    ),
    Mutant(
        "anybody may expire a lease",
        NODE,
        "        if isinstance(command, LeaseExpire | LeaseCheckpoint | RaiseLevel):",
        "        if False:",
        OF_NODE,
        promises=("P58",),
    ),
    Mutant(
        "a lease is renewed while its expiry is in the log",
        NODE,
        "        elif self._leases.expiring(renewal.lease):",
        "        elif False:",
        OF_NODE,
        promises=("P58",),
    ),
    Mutant(
        "a lease is claimed while its expiry is in the log",
        NODE,
        "            elif read.lease != NO_LEASE and self._leases.expiring(read.lease):",
        "            elif False:",
        OF_NODE,
        promises=("P58",),
    ),
    Mutant(
        "an expiry in flight hits the lease that takes the id",
        DEADLINES,
        "        self._live.pop(lease, None)\n\n    def expired",
        "        self._live.pop(lease, None)\n        self._expiring.discard(lease)\n\n    def expired",
        OF_NODE,
        promises=("P58",),
    ),
    Mutant(
        "a lease expires while its renewal is being decided",
        DEADLINES,
        "            if live is None or lease in self._held or lease in self._expiring:",
        "            if live is None or lease in self._expiring:",
        (*WORLDS, *OF_NODE),
        promises=("P58",),
    ),
    Mutant(
        "a renewal is acknowledged without proof of leadership",
        NODE,
        "self._replica.step(ReadRequested(own), self._flight.rounds[own][-1].received_ns)",
        "self._flight.confirmed.append((Index(0), self._flight.rounds.pop(own)))",
        OF_NODE,
        promises=("P58",),
    ),
    Mutant(
        "a leader that is deposed renews leases",
        NODE,
        "        if not self._leadership.serving:\n            outcome: RequestResult = self._not_leader()",
        "        if False:\n            outcome: RequestResult = self._not_leader()",
        OF_CHECKPOINTS,
        promises=("P58",),
    ),
    Mutant(
        "a lease that expires leaves its keys",
        MACHINE,
        "        self._delete(sorted(held.keys))",
        "        self._delete(())",
        (*WORLDS, *OF_MACHINE),
    ),
)
