"""Faults of replication and of the commit rule, in Raft and in partition logs."""

from typing import Final

from tests.mutants.mutant import TOLD, Mutant, suite

REPLICATION: Final = "consensus/raft/replication.py"
LOG: Final = "consensus/log.py"
PAPER: Final = "tests/consensus/test_paper_replication.py"
SIMULATED: Final = suite("tests/recipes/partition_logs/test_recovery_simulated.py")
RECOVERY: Final = suite("tests/recipes/partition_logs/test_recovery.py")
HEALTH: Final = suite("tests/recipes/partition_logs/test_health.py")
ARCHIVE: Final = suite("tests/recipes/partition_logs/test_archive.py")

LOGS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "an entry of an older term is committed by counting",
        REPLICATION,
        "    if state.log.term_at(candidate) != state.term:",
        "    if False:",
    ),
    Mutant(
        "the term of the entry before is not looked at",
        REPLICATION,
        "        if mine != message.prev_term:",
        "        if mine is None:",
    ),
    Mutant(
        "an older, shorter append shortens the log",
        REPLICATION,
        "    if entries:\n        state.store(entries, NoteCode.APPEND_CONFLICT)",
        "    if entries:\n"
        "        if entries[-1].index < log.last_index:\n"
        "            state.truncate(Index(entries[-1].index + 1))\n"
        "        state.store(entries, NoteCode.APPEND_CONFLICT)",
    ),
    Mutant(
        "a follower commits past the last new entry",
        REPLICATION,
        "min(message.commit, last_new)",
        "min(message.commit, log.last_index)",
        (suite(PAPER),),
    ),
    Mutant(
        "a follower acknowledges its whole log",
        REPLICATION,
        "    last_new = Index(previous + len(entries))",
        "    last_new = log.last_index",
        TOLD,
    ),
    Mutant(
        "a heartbeat commits what is not known to match",
        REPLICATION,
        "    commit = min(state.commit, progress.match)\n",
        "    commit = state.commit\n",
    ),
    Mutant(
        "a follower that lost entries still counts as having them",
        "consensus/leader_log/progress.py",
        "        self.match = self.commit_sent = Index(0)\n",
        "",
        TOLD,
        promises=("P51",),
    ),
    Mutant(
        "what a slow disk has not answered is sent again",
        "consensus/leader_log/leading.py",
        "        send_entries(state, peer, progress, Index(progress.next - 1))",
        "        progress.back_to(Index(progress.match + 1))",
        (suite("tests/consensus/test_paper_replication.py"),),
    ),
    Mutant(
        "answers pile up behind a write that hangs",
        "consensus/outbox.py",
        "        self.after[to, type(message).__name__] = message",
        "        self.after[to, str(len(self.after))] = message",
        (suite("tests/consensus/test_paper_replication.py"),),
    ),
    Mutant(
        "a write counts although the log has changed meanwhile",
        LOG,
        "        if index > self.snapshot and self.term_at(index) != term:",
        "        if False:",
        promises=("P51",),
    ),
    Mutant(
        "the disk is not told what to truncate",
        LOG,
        "        return truncate_from, entries",
        "        return None, entries",
        promises=("P51",),
    ),
    Mutant(
        "a table that the engine has forgotten goes unnoticed",
        "recipes/partition_logs/recovery.py",
        "if foreign or _is_doubted",
        "if _is_doubted",
        (SIMULATED,),
    ),
    Mutant(
        "in-sync sets are trusted in a new incarnation of the engine",
        "recipes/partition_logs/recovery.py",
        "    return was_restored and all(",
        "    return False and all(",
        (SIMULATED,),
    ),
    Mutant(
        "a missing node is assumed to hold no records",
        "recipes/partition_logs/recovery.py",
        " - len(self.missing)",
        "",
        (SIMULATED,),
    ),
    Mutant(
        "a replaced disk is assumed to have held no records",
        "recipes/partition_logs/recovery.py",
        " - len(self.incomplete)",
        "",
        (RECOVERY,),
    ),
    Mutant(
        "forcing one node lets the copy of any node win",
        "recipes/partition_logs/recovery.py",
        "for name in holders if self.members[name].unclean}",
        "for name in holders if any(one.unclean for one in self.members.values())}",
        (SIMULATED,),
    ),
    Mutant(
        "a forced node empties partitions that it never stored",
        "recipes/partition_logs/recovery.py",
        " if one.end or self.reports[name].is_new]",
        "]",
        (SIMULATED,),
    ),
    Mutant(
        "a torn log leads before the other replicas are back",
        "recipes/partition_logs/journal.py",
        "        if self._storage.torn_bytes:",
        "        if False:",
        (RECOVERY,),
    ),
    Mutant(
        "a node that gets a partition back keeps its acknowledgements",
        "recipes/partition_logs/recovery.py",
        "    if not moved:",
        "    if True:",
        (SIMULATED,),
    ),
    Mutant(
        "only records that are known to be committed are compared",
        "recipes/partition_logs/comparison.py",
        "if end > one.committed and not is_only_opening:",
        "if False:",
        (SIMULATED,),
    ),
    Mutant(
        "records are acknowledged before the table's stamp is durable",
        "recipes/partition_logs/leading.py",
        "if self._journal.head is self._journal.durable_head:",
        "if True:",
        (HEALTH,),
    ),
    Mutant(
        "records that may have been acknowledged are cut without a copy",
        "recipes/partition_logs/following.py",
        "        local.sets_aside |= is_doubtful\n",
        "",
        (RECOVERY,),
    ),
    Mutant(
        "a checkpoint evicts records that replaced the ones it stored",
        "recipes/partition_logs/local.py",
        "        self.archiving = min(self.archiving, end)\n",
        "",
        (ARCHIVE,),
    ),
    Mutant(
        "archived records are served without their checksum",
        "recipes/partition_logs/archive.py",
        " and crc == _crc(fields, data)",
        "",
        (ARCHIVE,),
    ),
    Mutant(
        "a copy is dropped before its new replicas are in sync",
        "recipes/partition_logs/retention.py",
        " and all(name in in_sync for name in table.replicas(number))",
        "",
        (SIMULATED,),
    ),
)
