"""Known faults of etcd's versions that concern elections, from etcd's change logs. PURE.

Each row names, for each minor version, the first release without the fault. Minor versions before and between them never got a fix.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from incumbent.engines.examination import Finding, Severity
from incumbent.errors import ProtocolViolation

Version = tuple[int, ...]
_VERSION: Final = re.compile(r"(\d+)\.(\d+)\.(\d+)")
ALL_MENDED: Final = "3.5.28, 3.6.9 or newer"
"""The version to recommend when there is more than one fault."""


class KnownFault(NamedTuple):
    severity: Severity
    code: str
    since: Version
    mended: tuple[Version, ...]
    words: str
    alone: bool = False  # concerns an etcd with a single member only


KNOWN: Final = (
    KnownFault(
        Severity.FAULT, "etcd-too-old", (0,), ((3, 4, 0),), "the JSON gateway is incompatible"
    ),
    KnownFault(
        Severity.FAULT, "etcd-inconsistent", (3, 5, 0), ((3, 5, 3),),
        "members can have inconsistent data after a crash (etcd issue 13766)",
    ),
    KnownFault(
        Severity.FAULT, "etcd-forgetful", (0,), ((3, 4, 21), (3, 5, 5)),
        "a single member can lose acknowledged writes when it crashes (etcd issue 14370)", alone=True,
    ),
    KnownFault(
        Severity.WARNING, "etcd-cancelled-reads", (3, 5, 0), ((3, 5, 7),),
        "a member can crash when a client cancels a read, as in ordinary lock traffic (etcd issue 14110)",
    ),
    KnownFault(
        Severity.WARNING, "etcd-stale-reads", (0,), ((3, 4, 42), (3, 5, 28), (3, 6, 9)),
        "a member that was paused can return stale data (etcd issue 20418): incumbent prevents this by "
"writing each renewal to the log, but candidates of other libraries can briefly continue to lead",
    ),
    KnownFault(
        Severity.WARNING, "etcd-early-revoke", (0,), ((3, 4, 31), (3, 5, 13)),
        "a leader whose disk stalls may end sessions that were renewed with the next one (etcd issue 15247): "
        "this engine prevents that, but other libraries and incumbent before 0.3.0 can have two leaders for a moment",
    ),
    KnownFault(
        Severity.WARNING, "etcd-deposed-renewal", (0,), ((3, 4, 31), (3, 5, 13)),
        "a stalled leader accepts renewals while another one is elected (etcd issue 15247): incumbent "
"ignores those renewals, but other libraries rely on them",
    ),
    KnownFault(
        Severity.WARNING, "etcd-defragmenting", (0,), ((3, 4, 38), (3, 5, 23), (3, 6, 5)),
        "a member that is defragmented while it receives a snapshot may damage its data (etcd issue 20271)",
    ),
    KnownFault(
        Severity.INFO, "etcd-lost-wakeups", (0,), ((3, 4, 36), (3, 5, 18)),
        "a notification can be lost when the history is compacted (etcd issue 19179), so a waiting "
"candidate can be elected up to 30 s late",
    ),
    KnownFault(
        Severity.INFO, "etcd-learners", (3, 5, 0), ((3, 5, 26),),
        "an upgrade to 3.6 can bring back removed members, or turn voters into learners (etcd issues "
"20793, 20967): upgrade to 3.5.26 or newer first",
    ),
)  # fmt: skip


def version_of(text: str) -> Version:
    """The three numbers of a version, without what a distributor added. Raises ProtocolViolation when there are none."""
    found = _VERSION.match(text)
    if found is None:
        raise ProtocolViolation(f"{text[:40]!r} is not a valid etcd version")
    return tuple(map(int, found.groups()))


def may_read_stale(said: str) -> bool:
    """Whether a member of this version may answer a linearizable read from old state. True for an unknown version."""
    stale = next(known for known in KNOWN if known.code == "etcd-stale-reads")
    return _VERSION.match(said) is None or _is_hit(version_of(said), stale)


def findings_of(version: Version, *, alone: bool) -> Iterator[Finding]:
    said = ".".join(map(str, version))
    for known in KNOWN:
        if _is_hit(version, known) and (alone or not known.alone):
            yield Finding(known.severity, known.code, f"with {said}, {known.words}; use {ALL_MENDED}")


def _is_hit(version: Version, known: KnownFault) -> bool:
    """A minor version that is not named inherits from the last one before it that got a fix."""
    if version < known.since:
        return False
    later = [mended for mended in known.mended if mended[:2] >= version[:2]]
    return bool(later) and version < later[0]
