"""What the API server, or something in front of it, refuses: what passes by itself ends nothing, what does not is named with its fix."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from incumbent.engines.kubernetes import client, connect
from incumbent.engines.kubernetes.doctor import examine
from incumbent.engines.kubernetes.ender import make_ender
from incumbent.engines.kubernetes.engine import KubernetesEngine
from incumbent.engines.kubernetes.refusals import VERBS, NotThere, refusal
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    Unsupported,
)
from incumbent.testing.kubernetes import Fault, Harm
from tests.closing import CloseLater
from tests.engines.kubernetes.lab import KubernetesLab, claimed, joined, kubernetes_lab, leading

ROLE = Path(__file__).parents[3] / "examples/kubernetes/rbac.yaml"


@pytest.fixture
async def lab(tmp_path: Path) -> AsyncIterator[KubernetesLab]:
    async with kubernetes_lab(tmp_path) as lab:
        yield lab


def documented() -> tuple[str, ...]:
    """The verbs of the Role in the examples."""
    found = re.search(r"resources: \[leases\]\n +verbs: \[(.*)\]", ROLE.read_text())
    assert found is not None
    return tuple(found[1].split(", "))


async def opened(lab: KubernetesLab) -> KubernetesEngine:
    engine = await connect(lab.url)
    assert isinstance(engine, KubernetesEngine)
    lab.closes(engine)
    return engine


async def names(lab: KubernetesLab) -> list[str]:
    return [lease["metadata"]["name"] for lease in (await lab.leases.list("")).leases]


async def test_the_rights_in_the_docs_are_enough(lab: KubernetesLab) -> None:
    every = {"get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"}
    lab.api.forbidden = every - set(documented())
    engine = await opened(lab)
    session, lead = await leading(engine)
    await engine.renew(session)
    await engine.update(lead.member, b"v")
    await engine.leave(lead.member)
    await engine.end_session(session.ref)
    assert (await examine(lab.url)).findings == ()


@pytest.mark.parametrize("verb", documented())
async def test_a_missing_right_is_named_before_anything_is_left_behind(lab: KubernetesLab, verb: str) -> None:
    lab.api.forbidden = {verb}
    with pytest.raises(
        NotAllowed, match=rf"not allowed: {verb} on Leases\. .*resources: \[leases\], verbs: \[get, "
    ):
        await connect(lab.url)
    (finding,) = (await examine(lab.url)).findings
    assert (finding.code, verb in finding.words) == ("right-missing", True)
    lab.api.forbidden = set()
    assert await names(lab) == []


async def test_a_missing_namespace_is_named(lab: KubernetesLab) -> None:
    url = lab.url.replace("//default", "//nowhere")
    if lab.is_fake:
        lab.api.store.namespaces = {"default"}
    else:
        lab.api.allow("nowhere")
    with pytest.raises(InvalidInput, match='namespaces "nowhere" not found; create it'):
        await connect(url)
    (finding,) = (await examine(url)).findings
    assert (finding.code, "nowhere" in finding.words) == ("namespace-missing", True)


async def test_a_right_that_is_gone_for_a_while_ends_nothing(lab: KubernetesLab) -> None:
    """P18: an API server that was just started serves before it has read its Roles."""
    engine = await opened(lab)
    session, lead = await leading(engine)
    lab.api.forbidden = set(VERBS)
    for call in (engine.renew(session), engine.claim(lead.member), engine.open_session(5.0, "r" * 32)):
        with pytest.raises(EngineUnavailable, match="now denied"):
            await call
    lab.api.forbidden = set()
    await engine.renew(session)
    assert await claimed(engine, lead.member) == lead


async def test_a_guardian_waits_for_a_right_that_is_gone_for_a_while(
    lab: KubernetesLab, close_later: CloseLater
) -> None:
    """The session was opened with the same rights, so they were there."""
    engine, ender = await lab.engine(), close_later(make_ender())
    session, _ = await leading(engine)
    lab.api.forbidden = set(VERBS)
    ending = asyncio.create_task(ender.end(session.ref))
    await asyncio.sleep(0.2)
    assert not ending.done()
    lab.api.forbidden = set()
    assert await ending is True
    await ender.close()


async def test_a_list_begins_anew_when_its_next_page_is_gone(
    lab: KubernetesLab, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = await lab.engine()
    members = [(await joined(engine))[1].id for _ in range(3)]
    monkeypatch.setattr(client.Leases.list, "__kwdefaults__", {"page": 2})
    lab.api.faults.append(Fault(Harm.STATUS, "list", status=410, skip=1))
    assert [entry.id for entry in (await engine.roster("e")).members] == members


# --- answers, as they come ------------------------------------------------------------------------------------------------


def status(code: int, reason: str, message: str = "", **details: Any) -> bytes:
    return json.dumps(
        {
            "kind": "Status",
            "status": "Failure",
            "code": code,
            "reason": reason,
            "message": message,
            "details": details,
        }
    ).encode()


@pytest.mark.parametrize(
    ("code", "body", "means"),
    [
        (404, status(404, "NotFound", kind="leases"), NotThere),
        (404, status(404, "NotFound", "the server could not find the requested resource"), EngineUnavailable),
        (404, b"404 page not found\n", EngineUnavailable),  # a load balancer's, or a server that is starting
        (403, b"<html>sign in</html>", EngineUnavailable),
        (409, b"<html>", EngineUnavailable),
        (302, b"", EngineUnavailable),
        (502, b"<html><h1>502 Bad Gateway</h1></html>", OutcomeUnknown),
        (503, status(503, "ServiceUnavailable"), OutcomeUnknown),
        (429, b"Too many requests, please try again later.\n", Overloaded),
        (403, status(403, "Forbidden", "not yet ready to handle request"), EngineUnavailable),
        (
            403,
            status(403, "Forbidden", "it is being terminated", causes=[{"reason": "NamespaceTerminating"}]),
            EngineUnavailable,
        ),
        (403, status(403, "Forbidden", 'User "app" cannot create resource "leases"'), NotAllowed),
        (403, status(403, "Forbidden", "exceeded quota: q, requested: count/leases=1"), Overloaded),
        (403, status(403, "Forbidden", 'admission webhook "p" denied the request'), NotAllowed),
        (500, status(500, "", "etcdserver: mvcc: database space exceeded"), Overloaded),
        (422, status(422, "Invalid"), Unsupported),
    ],
)
def test_a_refusal_means_what_its_speaker_can_know(code: int, body: bytes, means: type[Exception]) -> None:
    assert type(refusal("create", code, body)) in (means, *means.__subclasses__())


async def test_what_no_api_server_says_is_no_success(
    lab: KubernetesLab, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy that answers 200 with a page of its own: neither is a Lease gone, nor is a write done."""
    engine = await lab.engine(timeout_s=0.5)
    session, _ = await leading(engine)

    async def page(*_: object, **__: object) -> client.HttpResponse:
        return client.HttpResponse(200, {}, b'{"welcome": "please sign in"}')

    monkeypatch.setattr(engine._server._http, "request", page)
    with pytest.raises(OutcomeUnknown):
        await engine.renew(session)
    with pytest.raises(EngineUnavailable):
        await engine.roster("e")
    monkeypatch.undo()
    await engine.renew(session)


async def test_who_leaves_a_server_without_space_is_gone(lab: KubernetesLab) -> None:
    """Deletions need none."""
    engine, other = await lab.engine(), await lab.engine()
    session, lead = await leading(engine)
    _, heir = await joined(other)
    full = Fault(Harm.STATUS, "update", times=100, message="etcdserver: mvcc: database space exceeded")
    lab.api.faults.append(full)
    with pytest.raises(IncumbentError, match="space exceeded"):
        await engine.renew(session)
    async with asyncio.timeout(2):
        await engine.leave(lead.member)
        assert [entry.id for entry in (await other.roster("e")).members] == [heir.id]
        assert await engine.end_session(session.ref)
    full.times = 0
    assert (await claimed(other, heir)).token > lead.token
