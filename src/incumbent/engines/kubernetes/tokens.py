"""Make fencing tokens of resourceVersions.

A token has 56 bits for the version, which is enough for any counter. Some GKE clusters use the time of the write in nanoseconds
instead. That has 19 digits, so a token holds it in microseconds, which is still above the counter that the cluster had before.

Dropping three digits could give two terms one token. So a term only begins if the write that took the election has a higher number
than its token. Every later term reads a version that is at least as new as that write, even if the Lease was deleted in between.
"""

from typing import Final

from incumbent.engines.kubernetes.leases import Lease, token_of, version_of
from incumbent.engines.kubernetes.snapshot import GroupSnapshot
from incumbent.errors import IncarnationChanged, Unsupported
from incumbent.ids import TOKEN_NATIVE_MAX, make_token, split_token

NS_PER_US: Final = 1000


def token_number(version: int) -> int:
    """The part of a token that comes from this resourceVersion."""
    return version if version <= TOKEN_NATIVE_MAX else version // NS_PER_US


def next_token(election: Lease | None, snapshot: GroupSnapshot) -> int:
    """The next token, made of the revision at which the group was read.

    After a restore, the election's Lease has an old version. If the restore raised the revision, as etcd recommends for Kubernetes,
    only the group's revision is above all earlier tokens. Raises IncarnationChanged when the token would not be higher, and
    Unsupported.
    """
    revision = max(snapshot.revision, 0 if election is None else version_of(election))
    token = make_token(snapshot.incarnation, token_number(revision))
    if election is not None and token <= token_of(election):
        if token == token_of(election):
            check_token_is_spent(election)
        raise IncarnationChanged(
            f"the new token {token} is not higher than the previous one, {token_of(election)}, because the "
            "cluster was restored; run `incumbent engine bump URL --above TOKEN`"
        )
    return token


def check_token_is_spent(election: Lease) -> None:
    """Raises Unsupported if a later term could get the token that is in this Lease."""
    version = version_of(election)
    _, number = split_token(token_of(election))
    if version > TOKEN_NATIVE_MAX and token_number(version) <= number:
        raise Unsupported(
            f"the resourceVersion {version} is too large for a fencing token, and is not a time in nanoseconds; "
            "use another engine"
        )
