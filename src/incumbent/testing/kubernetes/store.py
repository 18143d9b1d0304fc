"""The Leases of the fake cluster, with one rising resourceVersion for all of them. No I/O, and no clock of its own.

Old events are kept, so that a watch can begin in the past. After `compact`, such a watch gets 410 Gone, and so does a list
that continues with an older `continue` token.
"""

import asyncio
import base64
import copy
import json
import random
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final

from incumbent.testing.kubernetes.selectors import Matches
from incumbent.testing.kubernetes.validation import (
    GROUP,
    Refused,
    bad_request,
    check_lease,
    conflict,
    expired,
    invalid,
    no_namespace,
    not_found,
)

Lease = dict[str, Any]
Key = tuple[str, str]
"""Namespace and name."""
SUFFIX_CHARS: Final = "bcdfghjklmnpqrstvwxz2456789"
"""For generated names: without vowels, so that they do not form words."""
HISTORY_MAX: Final = 10_000
"""Events that are kept. Older ones are deleted."""
FIRST_TIME_NS: Final = 1_800_000_000_000_000_001
"""The first resourceVersion that is a time."""
TIME_STEP_NS: Final = 1000


@dataclass(frozen=True, slots=True)
class LeaseEvent:
    revision: int
    kind: str  # ADDED, MODIFIED or DELETED
    lease: Lease
    before: Lease | None


@dataclass
class Store:
    """The Leases of the fake API server, and the history of their changes.

    Reads with ``resourceVersion=0`` are `replica_lag` revisions behind. If `namespaces` is set, no others exist.
    Set `versions_are_times`, at any moment, for resourceVersions of 19 digits, which some GKE clusters have. They
    look like times in nanoseconds, and each write is a microsecond after the one before.
    """

    revision: int = 1000
    replica_lag: int = 0
    leases: dict[Key, Lease] = field(default_factory=dict)
    history: list[LeaseEvent] = field(default_factory=list)
    compacted: int = 1000
    pulse: asyncio.Event = field(default_factory=asyncio.Event)
    namespaces: set[str] | None = None
    versions_are_times: bool = False

    # --- reading --------------------------------------------------------------------------------------------------

    def get(self, namespace: str, name: str, resource_version: str = "") -> Lease:
        """Return a copy of a Lease."""
        leases = self._at(self._revision_for(resource_version))
        try:
            return copy.deepcopy(leases[namespace, name])
        except KeyError:
            raise not_found(name) from None

    def list_leases(
        self,
        namespace: str,
        matches: Matches,
        resource_version: str = "",
        limit: int = 0,
        continue_from: str = "",
        *,
        selects: bool = False,
    ) -> Lease:
        """Return one page of the matching Leases. Pass `selects` if the request has a selector."""
        revision, after = self._revision_for(resource_version), ""
        if continue_from:
            if resource_version not in ("", "0"):
                raise bad_request("specifying resource version is not allowed when using continue")
            revision, after = _read_continue(continue_from)
            if revision < self.compacted:
                raise expired("The provided continue parameter is too old: list again from the start")
        found = [
            lease
            for (where, name), lease in sorted(self._at(revision).items())
            if where == namespace and name > after and matches(lease)
        ]
        metadata: dict[str, Any] = {"resourceVersion": str(revision)}
        if 0 < limit < len(found):
            if not selects:  # with a selector, the API server does not count the remaining items
                metadata["remainingItemCount"] = len(found) - limit
            found = found[:limit]
            metadata["continue"] = _make_continue(revision, found[-1]["metadata"]["name"])
        return {
            "kind": "LeaseList",
            "apiVersion": "coordination.k8s.io/v1",
            "metadata": metadata,
            "items": [
                {
                    key: copy.deepcopy(value)
                    for key, value in lease.items()
                    if key not in ("apiVersion", "kind")
                }
                for lease in found
            ],
        }

    def events_after(self, revision: int) -> list[LeaseEvent]:
        """Return the changes after `revision`, or fail with status 410 if some have been compacted."""
        if revision < self.compacted:
            raise expired(f"too old resource version: {revision} ({self.compacted})")
        return [event for event in self.history if event.revision > revision]

    # --- writing --------------------------------------------------------------------------------------------------

    def create(self, namespace: str, lease: Lease, *, dry_run: bool = False) -> Lease:
        """Validate and store a new Lease, and return it."""
        metadata = lease["metadata"]
        if self.namespaces is not None and namespace not in self.namespaces:
            raise no_namespace(namespace)
        if metadata.get("resourceVersion"):
            raise Refused(500, "", "resourceVersion should not be set on objects to be created")
        if metadata.get("namespace") not in (None, "", namespace):
            raise bad_request("the namespace of the object does not match the namespace of the request")
        metadata["namespace"] = namespace
        if not metadata.get("name") and metadata.get("generateName"):
            metadata["name"] = metadata["generateName"] + "".join(random.choices(SUFFIX_CHARS, k=5))
        check_lease(lease)
        name = metadata["name"]
        if (namespace, name) in self.leases:
            raise Refused(409, "AlreadyExists", f'leases.{GROUP} "{name}" already exists', name=name)
        metadata["uid"] = str(uuid.uuid4())
        metadata["creationTimestamp"] = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        return lease if dry_run else self._put("ADDED", lease, None)

    def update(self, namespace: str, name: str, lease: Lease, *, dry_run: bool = False) -> Lease:
        """Replace a Lease if its version matches. A missing one is created, unless the body has a uid."""
        metadata = lease["metadata"]
        if metadata.get("name") != name or metadata.get("namespace") not in (None, "", namespace):
            raise bad_request("the name or the namespace of the object does not match those of the URL")
        old = self.leases.get((namespace, name))
        expected, uid = metadata.get("resourceVersion", ""), metadata.get("uid", "")
        if expected and not expected.isdecimal():
            raise Refused(500, "", f"the resourceVersion {expected!r} is not a number")
        if uid not in ("", None if old is None else old["metadata"]["uid"]):
            raise conflict(name, "the uid in the precondition does not match the object's")
        if old is None:
            metadata.pop("resourceVersion", None)
            return self.create(namespace, lease, dry_run=dry_run)
        check_lease(lease)
        if not expected:
            raise invalid(name, [("metadata.resourceVersion", "must be specified for an update")])
        if expected != old["metadata"]["resourceVersion"]:
            raise conflict(
                name,
                "the object has been modified; please apply your changes to the latest version and try again",
            )
        metadata["namespace"] = namespace
        for kept in ("uid", "creationTimestamp"):
            metadata[kept] = old["metadata"][kept]
        if lease | {"metadata": metadata | {"resourceVersion": ""}} == old | {
            "metadata": old["metadata"] | {"resourceVersion": ""}
        }:
            return copy.deepcopy(old)  # an update without a change is not written, and gets no new version
        return lease if dry_run else self._put("MODIFIED", lease, old)

    def delete(
        self, namespace: str, name: str, preconditions: Mapping[str, str], *, dry_run: bool = False
    ) -> Lease:
        """Delete a Lease if the preconditions match, and return it."""
        old = self.leases.get((namespace, name))
        if old is None:
            raise not_found(name)
        for what in ("uid", "resourceVersion"):
            wanted = preconditions.get(what)
            if wanted is not None and wanted != old["metadata"][what]:
                raise conflict(
                    name,
                    f"Precondition failed: {what} in precondition: {wanted}, {what} in object meta: other",
                )
        if dry_run:
            return copy.deepcopy(old)
        self._advance()
        del self.leases[namespace, name]
        gone = copy.deepcopy(old)
        gone["metadata"]["resourceVersion"] = str(self.revision)
        self._remember(LeaseEvent(self.revision, "DELETED", gone, old))
        return gone

    def compact(self) -> None:
        """Delete the history. Older watches and `continue` tokens get 410 Gone."""
        self.history.clear()
        self.compacted = self.revision
        self.wake()

    def turn_back(self, revision: int, *, bump: int = 0) -> None:
        """Go back to an older revision, as after restoring a backup of etcd. `bump`: then raise the revision by this much, as
        `etcdutl snapshot restore --bump-revision` does."""
        if revision < self.compacted:
            raise ValueError(
                f"revision {revision} has been compacted; the oldest available is {self.compacted}"
            )
        self.leases = self._at(revision)
        self.revision = revision + bump
        self.history = [event for event in self.history if event.revision <= revision]
        if bump:
            self.compact()  # etcdutl also needs --mark-compacted, or it raises nothing
        self.wake()

    def wake(self) -> None:
        """Make all watches look for new events."""
        self.pulse.set()
        self.pulse = asyncio.Event()

    # --- within ---------------------------------------------------------------------------------------------------

    def _advance(self) -> None:
        if self.versions_are_times:
            self.revision = max(self.revision + TIME_STEP_NS, FIRST_TIME_NS)
        else:
            self.revision += 1

    def _put(self, kind: str, lease: Lease, before: Lease | None) -> Lease:
        self._advance()
        stored = copy.deepcopy(lease)
        stored["metadata"]["resourceVersion"] = str(self.revision)
        self.leases[stored["metadata"]["namespace"], stored["metadata"]["name"]] = stored
        self._remember(LeaseEvent(self.revision, kind, stored, before))
        return copy.deepcopy(stored)

    def _remember(self, event: LeaseEvent) -> None:
        self.history.append(event)
        if len(self.history) > HISTORY_MAX:
            self.compacted = self.history[HISTORY_MAX // 2].revision
            self.history = self.history[HISTORY_MAX // 2 + 1 :]
        self.wake()

    def _revision_for(self, resource_version: str) -> int:
        """The revision to read. "" means the newest (a quorum read), "0" whatever the watch cache has, and a number at least
        that revision."""
        if resource_version == "":
            return self.revision
        if not (resource_version.isascii() and resource_version.isdecimal()):
            raise bad_request(f"{resource_version!r} is not a resource version")
        if int(resource_version) > self.revision:
            raise Refused(504, "Timeout", f"Too large resource version: {resource_version}", retry_after_s=1)
        step = TIME_STEP_NS if self.versions_are_times else 1
        stale = max(self.revision - self.replica_lag * step, self.compacted)
        return max(stale, int(resource_version))

    def _at(self, revision: int) -> dict[Key, Lease]:
        """The Leases at an earlier revision, which must still be kept."""
        leases = dict(self.leases)
        for event in reversed(self.history):
            if event.revision <= revision:
                break
            key = (event.lease["metadata"]["namespace"], event.lease["metadata"]["name"])
            if event.before is None:
                del leases[key]
            else:
                leases[key] = event.before
        return leases


def _make_continue(revision: int, name: str) -> str:
    return base64.urlsafe_b64encode(
        json.dumps({"v": "meta.k8s.io/v1", "rv": revision, "start": name}).encode()
    ).decode()


def _read_continue(token: str) -> tuple[int, str]:
    try:
        read = json.loads(base64.urlsafe_b64decode(token))
        return int(read["rv"]), str(read["start"])
    except (ValueError, KeyError, TypeError) as error:
        raise bad_request("the continue token is not valid") from error
