"""Requests to the Lease API, in order, and what the real API server answers to each. `test_lease_requests.py` sends them to the fake, and to
a real one where there is one: so the fake is as strict as that.

What is saved from an answer, under a name, is what later requests change.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

LEASES: Final = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
TIME: Final = "2026-11-29T22:40:00.123456Z"
STRANGE_UID: Final = "00000000-0000-0000-0000-000000000009"
Saved = Mapping[str, Any]


@dataclass(frozen=True)
class Ask:
    what: str
    method: str
    path: str
    code: int
    reason: str = ""  # of a Status
    body: object | Callable[[Saved], object] = None
    save: str = ""
    holds: Callable[[Any, Saved], bool] = lambda _answer, _saved: True


def lease(name: str = "", spec: object = None, **metadata: object) -> dict[str, Any]:
    named = {"name": name, **metadata} if name else metadata
    return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": named, "spec": spec or {}}


def version(answer: Any) -> int:
    return int(answer["metadata"]["resourceVersion"])


def with_spec(saved: Any, **spec: object) -> dict[str, Any]:
    return {**saved, "spec": spec}


def create(what: str, code: int, body: object, reason: str = "", **more: Any) -> Ask:
    return Ask(what, "POST", LEASES, code, reason, body, **more)


REQUESTS: Final = (
    create("a Lease", 201, lease("a", {"holderIdentity": "x", "renewTime": TIME}), save="a"),
    create("the same again", 409, lease("a"), "AlreadyExists"),
    create("one with a version", 500, lease("b", resourceVersion="1")),
    create(
        "an unknown field in the spec", 201, lease("c", {"nonsense": 1}),
        holds=lambda answer, _: "nonsense" not in answer.get("spec", {}),
    ),
    create("a time without a fraction", 400, lease("d", {"renewTime": "2026-01-01T00:00:00Z"}), "BadRequest"),
    create("a time in milliseconds", 400, lease("d", {"renewTime": "2026-01-01T00:00:00.123Z"}), "BadRequest"),
    create("a duration of 0", 422, lease("d", {"leaseDurationSeconds": 0}), "Invalid"),
    create("a duration that is no integer", 400, lease("d", {"leaseDurationSeconds": 2.5}), "BadRequest"),
    create("transitions below 0", 422, lease("d", {"leaseTransitions": -1}), "Invalid"),
    create("a preferred holder without a strategy", 422, lease("d", {"preferredHolder": "x"}), "Invalid"),
    create("a name that is none", 422, lease("No_Name"), "Invalid"),
    create("no name", 422, lease(), "Invalid"),
    create("a label that is none", 422, lease("d", labels={"a": "b c"}), "Invalid"),
    create("a generated name", 201, lease(generateName="g-"), holds=lambda answer, _: len(answer["metadata"]["name"]) == 7),
    create("no apiVersion and kind", 201, {"metadata": {"name": "e"}}, holds=lambda answer, _: answer["kind"] == "Lease"),
    create("another kind", 400, {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "d"}}, "BadRequest"),
    create("256 KiB of annotations", 201, lease("f", annotations={"x": "y" * (256 * 1024 - 1)})),
    create("one byte more", 422, lease("d", annotations={"x": "y" * 256 * 1024}), "Invalid"),
    Ask("a dry run", "POST", f"{LEASES}?dryRun=All", 201, body=lease("dry")),
    Ask("what it made", "GET", f"{LEASES}/dry", 404, "NotFound"),
    Ask("into a namespace that is not there", "POST", LEASES.replace("default", "nowhere"), 404, "NotFound", lease("a")),
    Ask("such a namespace", "GET", LEASES.replace("default", "nowhere"), 200, holds=lambda answer, _: not answer["items"]),
    Ask("a change without a version", "PUT", f"{LEASES}/a", 422, "Invalid", lease("a")),
    Ask(
        "a change", "PUT", f"{LEASES}/a", 200, body=lambda saved: with_spec(saved["a"], holderIdentity="y"), save="b",
        holds=lambda answer, saved: version(answer) > version(saved["a"]),
    ),
    Ask(
        "a change that changes nothing", "PUT", f"{LEASES}/a", 200, body=lambda saved: saved["b"],
        holds=lambda answer, saved: version(answer) == version(saved["b"]),
    ),
    Ask("a change of an old version", "PUT", f"{LEASES}/a", 409, "Conflict", lambda saved: with_spec(saved["a"], holderIdentity="z")),
    Ask(
        "a change of another uid", "PUT", f"{LEASES}/a", 409, "Conflict",
        lambda saved: lease("a", uid=STRANGE_UID, resourceVersion=str(version(saved["b"]))),
    ),
    Ask("a change of another name", "PUT", f"{LEASES}/a", 400, "BadRequest", lambda saved: lease("z", resourceVersion="5")),
    Ask("a version that is no number", "PUT", f"{LEASES}/a", 500, body=lease("a", resourceVersion="x")),
    Ask("a PUT on what is not there", "PUT", f"{LEASES}/put", 201, body=lease("put"), save="put"),
    Ask("the same with a version", "PUT", f"{LEASES}/put2", 201, body=lease("put2", resourceVersion="5")),
    Ask("a deletion of another uid", "DELETE", f"{LEASES}/put", 409, "Conflict", {"preconditions": {"uid": STRANGE_UID}}),
    Ask("a deletion with another kind of body", "DELETE", f"{LEASES}/put", 400, "BadRequest", {"kind": "Pod", "apiVersion": "v1"}),
    Ask("a deletion", "DELETE", f"{LEASES}/put", 200, holds=lambda answer, _: answer["status"] == "Success"),
    Ask("a deletion of what is gone", "DELETE", f"{LEASES}/put", 404, "NotFound"),
    Ask("a PUT on what was deleted, with its uid", "PUT", f"{LEASES}/put", 409, "Conflict", lambda saved: saved["put"]),
    Ask(
        "a list in pages", "GET", f"{LEASES}?limit=2", 200, save="page",
        holds=lambda answer, _: len(answer["items"]) == 2 and answer["metadata"]["remainingItemCount"] > 0,
    ),
    Ask(
        "a list in pages, with a selector", "GET", f"{LEASES}?limit=2&labelSelector=!x", 200,
        holds=lambda answer, _: answer["metadata"]["continue"] and "remainingItemCount" not in answer["metadata"],
    ),
    Ask("its items", "GET", LEASES, 200, holds=lambda answer, _: all("kind" not in item for item in answer["items"])),
    Ask("a negative limit", "GET", f"{LEASES}?limit=-1", 200, holds=lambda answer, _: len(answer["items"]) > 2),
    Ask("a limit that is no number", "GET", f"{LEASES}?limit=x", 400, "BadRequest"),
    Ask("a version that is no number", "GET", f"{LEASES}?resourceVersion=x", 400, "BadRequest"),
    Ask("a bad selector", "GET", f"{LEASES}?labelSelector=a%3D%3D%3Db", 400, "BadRequest"),
    Ask("a selector by a field of the spec", "GET", f"{LEASES}?fieldSelector=spec.holderIdentity%3Da", 400, "BadRequest"),
    Ask("a page that nobody promised", "GET", f"{LEASES}?limit=2&continue=abc", 400, "BadRequest"),
)  # fmt: skip
