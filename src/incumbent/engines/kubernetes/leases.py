"""The format of the engine's Leases: names, labels, annotations and times.

    incumbent-s-<session>              a session: alive while its renewTime keeps changing; ended when deleted
    incumbent-m-<group>-<session>      a member, of one session and one group; owned by its session
    <group>, or incumbent-e-<group>    the election: holderIdentity, as client-go keeps it; our token; the table of cells
    incumbent-b-<attempt>-<n>          a piece of a large cell; never changed
    incumbent-incarnation              the incarnation, which an operator raises after a restore

<group> and <session> are SHA-256 in base32, so that two names never share a Lease. When a group's name is a DNS subdomain and
does not begin with "incumbent-", the election's Lease has that very name, so that client-go's candidates find it.

Releases before the one in parentheses ignore these labels and annotations:

    a member     the label SKIPPABLE (0.6.0)        a waiter's mark: see `claims`
    a session    the annotation OVERDUE (0.6.0)     the mark of an overdue session: see `engines.expiry`
                 the annotation PROBED (0.7.0)      written by a probe: see `engines.expiry`
"""

import base64
import hashlib
import json
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final

from incumbent.errors import Unsupported

Lease = dict[str, Any]
API_VERSION: Final = "coordination.k8s.io/v1"
OURS: Final = "incumbent-"
SESSION: Final = "incumbent-s-"
MEMBER: Final = "incumbent-m-"
ELECTION: Final = "incumbent-e-"
BLOB: Final = "incumbent-b-"
INCARNATION: Final = "incumbent-incarnation"

IN: Final = "incumbent/in"  # labels: the group, or that all groups read it
KIND: Final = "incumbent/kind"
OF: Final = "incumbent/session"
SKIPPABLE: Final = "incumbent/skippable"  # unlike an annotation, it wakes no watch
COMMON: Final = "common"

DURATION: Final = "incumbent/duration-ns"  # annotations: of a session, ttl + release_delay
OVERDUE: Final = "incumbent/overdue"  # a mark of `engines.expiry`; absent if the holder allows none
PROBED: Final = "incumbent/probed"  # random, because an update that changes nothing doesn't reach etcd
ENDING: Final = "incumbent/ending"
SESSION_UID: Final = "incumbent/session-uid"
JOINED: Final = "incumbent/joined"
VALUE: Final = "incumbent/value"
GROUP: Final = "incumbent/group"
HOLDER: Final = "incumbent/holder"
TOKEN: Final = "incumbent/token"  # noqa: S105
LEFT: Final = "incumbent/left"
CELLS: Final = "incumbent/cells"
CELL_NAMES: Final = "incumbent/cell-names"
NUMBER: Final = "incumbent/number"

NS: Final = 1_000_000_000
FOREIGN_DURATION_NS: Final = 15 * NS
"""For a holder of another library that does not state its duration: client-go's default."""
_SUBDOMAIN: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_SUBDOMAIN_CHARS_MAX: Final = 253
_MEMBER_NAME: Final = re.compile(r"incumbent-m-([a-z2-7]{52})-([a-z2-7]{26})")

EVERYTHING_BUT_BLOBS: Final = f"{KIND} notin (blob)"
HASHES_CACHED_MAX: Final = 1024
"""One lock cycle needs its group's hash about a dozen times, and base32 is slow."""


@lru_cache(HASHES_CACHED_MAX)
def hashed(text: str) -> str:
    """A hash of 52 characters, valid in names and in labels."""
    return _base32(hashlib.sha256(text.encode()).digest())


def group_selector(group: str) -> str:
    """The label selector for a group's members and election, all sessions, and the incarnation: one list, at one revision."""
    return f"{IN} in ({hashed(group)},{COMMON}),{EVERYTHING_BUT_BLOBS}"


def election_name(group: str) -> str:
    if len(group) <= _SUBDOMAIN_CHARS_MAX and not group.startswith(OURS) and _SUBDOMAIN.fullmatch(group):
        return group
    return ELECTION + hashed(group)


def session_name(request_id: str) -> str:
    return SESSION + _base32(hashlib.sha256(request_id.encode(errors="surrogatepass")).digest()[:16])


def member_name(group: str, session: str) -> str:
    return f"{MEMBER}{hashed(group)}-{session.removeprefix(SESSION)}"


def session_of_member(group: str, name: str) -> str | None:
    """The name of the session that owns the member `name`; None when it is not a member of `group`."""
    match = _MEMBER_NAME.fullmatch(name)
    return SESSION + match[2] if match is not None and match[1] == hashed(group) else None


def identity(member: str, revision: int) -> str:
    """The holderIdentity of a member. When the session joins again, it has another one."""
    return f"{member}/{revision}"


def holder_of(election: Lease) -> str:
    """The `identity` of the member that holds the election; "" without a holder, or with one of another library. Other libraries
    leave the annotations unchanged, so holderIdentity and the annotation must agree."""
    holder = spec(election, "holderIdentity") or ""
    return holder if holder and notes(election).get(HOLDER) == holder else ""


def token_of(election: Lease) -> int:
    """The token of the last member that acquired the election; 0 when there was none."""
    text = notes(election).get(TOKEN, "0")
    return int(text) if text.isdecimal() and len(text) < 20 else 0


def is_free_election(lease: Lease) -> bool:
    return labels(lease).get(KIND) == "election" and not spec(lease, "holderIdentity")


def is_only_ours(election: Lease) -> bool:
    """Whether the Lease may be deleted once it is unused. Helm and similar tools mark the ones that they manage."""
    if name_of(election).startswith(ELECTION):
        return True
    keys = (*labels(election), *notes(election))
    return not election["metadata"].get("ownerReferences") and all(
        key.startswith("incumbent/") for key in keys
    )


def left_of(election: Lease) -> str:
    """The `identity` of the member that left by releasing the election last. Its claims fail from then on."""
    return notes(election).get(LEFT, "")


# --- parts of a Lease -------------------------------------------------------------------------------------------------


def name_of(lease: Lease) -> str:
    return str(lease["metadata"]["name"])


def uid_of(lease: Lease) -> str:
    return str(lease["metadata"]["uid"])


def version_of(lease: Lease) -> int:
    return as_revision(lease["metadata"]["resourceVersion"])


def as_revision(text: object) -> int:
    """A resourceVersion as an integer, which it is on each API server that stores in etcd.

    Raises Unsupported when it is not an integer: then it gives neither an order nor tokens.
    """
    if isinstance(text, str) and text.isascii() and text.isdecimal() and len(text) < 20:
        return int(text)
    raise Unsupported(
        f"this API server's resourceVersions are not integers ({text!r}), so they cannot be used as fencing tokens"
    )


def labels(lease: Lease) -> Mapping[str, str]:
    found: Mapping[str, str] = lease["metadata"].get("labels") or {}
    return found


def notes(lease: Lease) -> Mapping[str, str]:
    found: Mapping[str, str] = lease["metadata"].get("annotations") or {}
    return found


def spec(lease: Lease, field: str) -> Any:
    return (lease.get("spec") or {}).get(field)


def has_joined(member: Lease) -> bool:
    """Whether the member's Lease states the revision at which it was created."""
    return JOINED in notes(member)


def joined_of(member: Lease) -> int:
    """The revision at which the member was created. Until the Lease states it, this is the Lease's version."""
    joined = notes(member).get(JOINED)
    return version_of(member) if joined is None else as_revision(joined)


def value_of(member: Lease) -> bytes:
    return base64.b64decode(notes(member).get(VALUE, ""))


def encode_value(value: bytes) -> str:
    return base64.b64encode(value).decode()


def session_uid_of(member: Lease) -> str:
    return notes(member).get(SESSION_UID, "")


def is_ending(lease: Lease) -> bool:
    return ENDING in notes(lease)


def duration_ns(lease: Lease) -> int:
    """For how long the holder must be unresponsive before it may be replaced: the duration that the holder itself stated."""
    ours = notes(lease).get(DURATION, "")
    if labels(lease).get(KIND) == "session" and ours.isdecimal():
        return int(ours)
    seconds = spec(lease, "leaseDurationSeconds")
    return FOREIGN_DURATION_NS if seconds is None else int(seconds) * NS


# --- new Leases, and changed ones -------------------------------------------------------------------------------------


def new_lease(
    name: str, labels: Mapping[str, str], annotations: Mapping[str, str], spec: Mapping[str, Any]
) -> Lease:
    return {
        "apiVersion": API_VERSION,
        "kind": "Lease",
        "metadata": {"name": name, "labels": dict(labels), "annotations": dict(annotations)},
        "spec": dict(spec),
    }


def changed(
    lease: Lease,
    *,
    labels: Mapping[str, str | None] | None = None,
    annotations: Mapping[str, str | None] | None = None,
    spec: Mapping[str, Any] | None = None,
) -> Lease:
    """A copy with changes, where None removes a key. All that other programs wrote stays. It keeps the version, for the update to
    compare."""
    metadata = dict(lease["metadata"])
    for field, changes in (("labels", labels), ("annotations", annotations)):
        if changes:
            merged = {**(metadata.get(field) or {}), **changes}
            metadata[field] = {key: value for key, value in merged.items() if value is not None}
    return {**lease, "metadata": metadata, "spec": {**(lease.get("spec") or {}), **(spec or {})}}


def new_session(name: str, duration_ns: int) -> Lease:
    now = micro_time()
    return new_lease(
        name,
        {IN: COMMON, KIND: "session"},
        {DURATION: str(duration_ns)},
        {
            "holderIdentity": name,
            "leaseDurationSeconds": whole_seconds(duration_ns),
            "acquireTime": now,
            "renewTime": now,
        },
    )


def new_member(group: str, session: str, session_uid: str, value: bytes) -> Lease:
    lease = new_lease(
        member_name(group, session),
        {IN: hashed(group), KIND: "member", OF: session},
        {GROUP: json.dumps(group), SESSION_UID: session_uid, VALUE: encode_value(value)},
        {},
    )
    # Names the session as the owner: so the garbage collector removes a member that a delayed request creates after the end of its session.
    owner = {"apiVersion": API_VERSION, "kind": "Lease", "name": session, "uid": session_uid}
    lease["metadata"]["ownerReferences"] = [owner]
    return lease


def new_election(group: str) -> Lease:
    return new_lease(
        election_name(group), election_labels(group), {GROUP: json.dumps(group)}, {"leaseTransitions": 0}
    )


def election_labels(group: str) -> dict[str, str]:
    return {IN: hashed(group), KIND: "election"}


def group_of(lease: Lease) -> str:
    return str(json.loads(notes(lease)[GROUP]))


def stored_group_of(lease: Lease) -> str | None:
    """The group of any Lease in the namespace, or None if it isn't a member or an election of this library."""
    if GROUP not in notes(lease):
        # Another library created it, and we only added cells.
        return name_of(lease) if CELLS in notes(lease) else None
    try:
        return group_of(lease)
    except ValueError:
        return None


def acquired(election: Lease, group: str, session: str, holder: str, token: int, duration_ns: int) -> Lease:
    now = micro_time()
    return changed(
        election,
        labels={**election_labels(group), OF: session},
        annotations={GROUP: json.dumps(group), HOLDER: holder, TOKEN: str(token)},
        spec={
            "holderIdentity": holder,
            "leaseDurationSeconds": foreign_wait_s(duration_ns),
            "acquireTime": now,
            "renewTime": now,
            "leaseTransitions": (spec(election, "leaseTransitions") or 0) + 1,
        },
    )


def released(election: Lease, left: str = "") -> Lease:
    """Without a holder, in client-go's form: an empty holder, and a duration of one second for programs that do not know empty
    holders. `left` is the member that leaves with this."""
    now = micro_time()
    return changed(
        election,
        labels={OF: None},
        annotations={HOLDER: None, **({LEFT: left} if left else {})},
        spec={"holderIdentity": "", "leaseDurationSeconds": 1, "acquireTime": now, "renewTime": now},
    )


def renewed(lease: Lease) -> Lease:
    """With a new renewTime. Other clients notice the change, and use the time only as a hint."""
    now = micro_time()
    if spec(lease, "renewTime") == now:
        now = micro_time(microseconds_later=1)
    return changed(lease, spec={"renewTime": now})


def recently_renewed(lease: Lease) -> bool:
    """Whether renewTime is within the Lease's duration of now. It compares two wall clocks: only a hint."""
    try:
        age = datetime.now(UTC) - datetime.fromisoformat(spec(lease, "renewTime"))
    except TypeError, ValueError:
        return False
    return abs(age.total_seconds()) * NS < duration_ns(lease)


def whole_seconds(duration_ns: int) -> int:
    return max(1, -(-duration_ns // NS))


def foreign_wait_s(duration_ns: int) -> int:
    """The duration for client-go's candidates, with a second added. They compare times in whole seconds, so they may miss a renewal
    within the same second, and count from up to a second too early."""
    return whole_seconds(duration_ns) + 1


def micro_time(*, microseconds_later: int = 0) -> str:
    """The wall clock's time, for people and as a hint that a Lease may have expired."""
    now = datetime.now(UTC)
    later = now.replace(microsecond=(now.microsecond + microseconds_later) % 1_000_000)
    return later.strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _base32(digest: bytes) -> str:
    return base64.b32encode(digest).decode().rstrip("=").lower()
