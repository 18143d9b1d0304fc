"""Tokens on clusters whose resourceVersions have 19 digits."""

import secrets

import pytest

from incumbent.engines.kubernetes.doctor import examine
from incumbent.engines.kubernetes.operator import bump
from incumbent.errors import IncarnationChanged, Unsupported
from incumbent.testing.kubernetes import KubernetesFake
from incumbent.testing.kubernetes.store import FIRST_TIME_NS
from tests.engines.kubernetes.lab import TTL_S, KubernetesLab, claimed, joined, leading


@pytest.fixture
async def lab(tmp_path):
    async with KubernetesFake() as fake:
        lab = KubernetesLab(fake, tmp_path)
        yield lab
        await lab.close()


async def one_term(engine):
    session = await engine.open_session(TTL_S, secrets.token_hex(16))
    member, claim = await engine.stand(session, "e", secrets.token_hex(16), b"")
    await engine.leave(member)
    return claim.token


async def delete_election(lab):
    await lab.leases.delete(await lab.leases.get("e"))


async def faults(lab):
    return [finding.code for finding in (await examine(lab.url)).findings if finding.code.startswith("revis")]


async def test_tokens_rise_across_the_change_a_deleted_lease_and_a_bump(lab):
    engine = await lab.engine()
    tokens = [await one_term(engine)]
    lab.api.store.versions_are_times = True
    tokens += [await one_term(engine) for _ in range(3)]
    await delete_election(lab)
    tokens.append(await one_term(engine))
    await bump(lab.url)
    tokens.append(await one_term(engine))
    assert len(str(lab.api.store.revision)) == 19
    assert tokens == sorted(set(tokens))
    assert await faults(lab) == []


async def test_a_leader_keeps_its_term_and_a_waiter_its_place_across_the_change(lab):
    engine = await lab.engine()
    session, lead = await leading(engine)
    _, waiter = await joined(engine)
    lab.api.store.versions_are_times = True
    await joined(engine)
    await engine.renew(session)
    assert await claimed(engine, lead.member) == lead
    await engine.leave(lead.member)
    assert (await claimed(engine, waiter)).token > lead.token


async def test_a_counter_of_19_digits_is_rejected_instead_of_repeating_a_token(lab):
    lab.api.store.revision = FIRST_TIME_NS
    engine = await lab.engine()
    for _ in range(2):  # the second attempt finds the first one's token in the Lease
        with pytest.raises(Unsupported, match="not a time"):
            await one_term(engine)
    await delete_election(lab)
    with pytest.raises(Unsupported, match="not a time"):
        await one_term(engine)
    assert await faults(lab) == ["revisions-unusable"]


async def test_a_change_back_to_a_counter_counts_as_a_restore(lab):
    store = lab.api.store
    store.versions_are_times = True
    await one_term(await lab.engine())
    store.versions_are_times = False
    store.revision = 2000
    store.compact()
    for lease in store.leases.values():
        lease["metadata"]["resourceVersion"] = "2000"
    with pytest.raises(IncarnationChanged):
        await one_term(await lab.engine())
