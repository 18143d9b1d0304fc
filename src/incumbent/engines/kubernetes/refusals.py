"""Turn refusals of the API server into errors. PURE.

The API server describes errors in a Status object. An error without one comes from a proxy or a load balancer and says nothing
about a Lease. Example: a proxy's 404 does not mean that the Lease was deleted.
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    Unsupported,
)

VERBS: Final = ("get", "list", "watch", "create", "update", "delete")
"""The verbs that the engine needs on Leases of one namespace."""
SHOWN_CHARS_MAX: Final = 500
NOT_READY: Final = "not yet ready to handle request"
TERMINATING: Final = "NamespaceTerminating"
QUOTA: Final = "exceeded quota"
CANNOT: Final = " cannot "
"""Part of the message for a missing Role: `User "app" cannot create resource "leases"`. Other refusals come from admission
webhooks."""
NO_SPACE: Final = "database space exceeded"
"""Part of etcd's message, which the API server passes on."""


class Conflict(Exception):
    """Another client changed the Lease first. Nothing was done: read it again."""


class NotThere(Exception):
    """There is no Lease of that name."""


class Exists(Exception):
    """There is a Lease of that name already."""


class Gone(Exception):
    """The requested revision was compacted."""


class WatchRefused(Exception):
    """The server responded to a watch with an error. `retry_after_s` is from its Retry-After header, or 0."""

    def __init__(self, error: Exception, retry_after_s: float) -> None:
        super().__init__(str(error))
        self.error = error
        self.retry_after_s = retry_after_s


class Unauthorized(NotAllowed, EngineUnavailable):
    """The credentials were rejected. API servers also answer 401 while their authenticator is down, so a retry may help."""


class StoreFull(Overloaded):
    """etcd has no space left and accepts deletions only."""


def parsed(body: bytes) -> dict[str, Any]:
    """Raises OutcomeUnknown."""
    try:
        said = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise OutcomeUnknown("the API server's response is not JSON") from error
    if not isinstance(said, dict):
        raise OutcomeUnknown("the API server's response is not a JSON object")
    return said


def refusal(verb: str, code: int, body: bytes) -> Exception:
    """The error for an answer with that code."""
    try:
        said = parsed(body)
    except OutcomeUnknown:
        said = {}
    if said.get("kind") != "Status":
        return _of_something_between(code, body)
    reason, message = str(said.get("reason", "")), str(said.get("message", ""))[:SHOWN_CHARS_MAX]
    details = said.get("details")
    about = details if isinstance(details, dict) else {}
    what = f"the API server returned {code} {reason}: {message}"
    match code:
        case 401:
            return Unauthorized(f"the API server rejected the credentials: {message}")
        case 403:
            return _forbidden(verb, message, about)
        case 404 if about.get("kind") == "namespaces":
            return InvalidInput(
                "url", f"there is no such namespace: {message}", "create it, or use another one"
            )
        case 404 if about.get("kind") == "leases":
            return NotThere(what)
        case 404:
            return EngineUnavailable(f"the API server does not serve Leases, or is still starting: {message}")
        case 409:
            return Exists(what) if reason == "AlreadyExists" else Conflict(what)
        case 410:
            return Gone(what)
        case 429:
            return Overloaded(what)
        case _ if NO_SPACE in message:
            return StoreFull(f"{what}; compact and defragment the cluster's etcd, or raise its quota")
        case _ if code >= 500:
            return OutcomeUnknown(what)
        case _:
            return Unsupported(what)


def _of_something_between(code: int, body: bytes) -> IncumbentError:
    shown = " ".join(body[:SHOWN_CHARS_MAX].decode(errors="replace").split())
    if code == 429:
        return Overloaded(f"too many requests: {shown}")
    if code >= 500:
        return OutcomeUnknown(f"a proxy in front of the API server returned {code}: {shown}")
    return EngineUnavailable(f"a proxy in front of the API server returned {code}: {shown}")


def _forbidden(verb: str, message: str, about: Mapping[str, Any]) -> IncumbentError:
    if NOT_READY in message or TERMINATING in str(about.get("causes")):
        return EngineUnavailable(f"the API server is not accepting new Leases: {message}")
    if QUOTA in message:
        return Overloaded(
            f"the namespace has reached its quota of Leases; raise its ResourceQuota: {message}"
        )
    if CANNOT not in message:
        return NotAllowed(
            f"the cluster's admission policy rejected the request; contact its administrators: {message}"
        )
    return missing(verb, said=message)


def missing(*verbs: str, said: str = "") -> NotAllowed:
    """The error for rights that are missing."""
    return NotAllowed(
        f"not allowed: {', '.join(verbs)} on Leases. Give this user a Role with {{apiGroups: [coordination.k8s.io], "
        f"resources: [leases], verbs: [{', '.join(VERBS)}]}}"
        + (f". The API server reported: {said}" if said else "")
    )
