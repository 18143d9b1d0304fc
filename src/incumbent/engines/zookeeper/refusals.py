"""Errors for those of ZooKeeper's codes that mean the same for every request, with the fix. PURE."""

from collections.abc import Callable
from typing import Final

from incumbent.engines.zookeeper import wire
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    SessionGone,
    Unsupported,
)

ANSWERS: Final = frozenset((wire.OK, wire.NO_NODE, wire.BAD_VERSION, wire.NODE_EXISTS, wire.NOT_EMPTY))
"""Codes whose meaning depends on the request, so its caller reads them."""

_REFUSALS: Final[dict[int, tuple[Callable[[str], IncumbentError], str]]] = {
    wire.SESSION_EXPIRED: (SessionGone, "the session has ended"),
    wire.NO_AUTH: (
        NotAllowed,
        (
            "ZooKeeper's ACLs deny access to this user; all candidates must use the same user, with the create "
            "permission on the URL's path"
        ),
    ),
    wire.INVALID_ACL: (
        NotAllowed,
        "ZooKeeper does not let this user own nodes; put the user:password of a digest login in the URL",
    ),
    wire.AUTH_FAILED: (
        NotAllowed,
        (
            "ZooKeeper rejected the credentials; check that digest authentication is enabled "
            "(zookeeper.DigestAuthenticationProvider)"
        ),
    ),
    wire.LOGIN_REQUIRED: (
        NotAllowed,
        (
            "ZooKeeper requires authentication (enforce.auth.enabled); add user:password@ to the URL, and "
            "allow the digest scheme on the servers"
        ),
    ),
    wire.EPHEMERAL_ON_LOCAL_SESSION: (
        Unsupported,
        (
            "ZooKeeper uses local sessions, which cannot be used for elections; set "
            "localSessionsUpgradingEnabled=true on all servers"
        ),
    ),
    wire.UNIMPLEMENTED: (Unsupported, "this ZooKeeper is too old: use 3.5 or newer"),
    wire.QUOTA_EXCEEDED: (
        Overloaded,
        "a ZooKeeper quota is exhausted; raise it (setquota), or remove nodes below its path",
    ),
    wire.THROTTLED: (Overloaded, "ZooKeeper is overloaded and throttled the request; retry later"),
    wire.NOT_READ_ONLY: (EngineUnavailable, "this ZooKeeper server has no quorum"),
}


def refusal(code: int) -> IncumbentError | None:
    """The error for a code; None when the caller reads the code itself. Unknown codes give OutcomeUnknown."""
    if code in ANSWERS:
        return None
    if code not in _REFUSALS:
        return OutcomeUnknown(f"ZooKeeper returned error {code}")
    kind, text = _REFUSALS[code]
    return kind(text)
