"""The data that each release left on each engine is read back whole, and tokens keep rising."""

import pytest

from incumbent.errors import InvalidInput, Overloaded
from incumbent.recipes.semaphore import Semaphore
from tests.releases import extensions, formats, workloads
from tests.releases.processes import free_address
from tests.releases.stores import STORES, first_release
from tests.releases.trees import releases, unpack

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


@pytest.mark.parametrize(
    ("store", "version"), [(store, version) for store in STORES for version in releases(first_release(store))]
)
async def test_stored_data_is_read_and_extended(store, version, tmp_path):
    expected = unpack(version, store, tmp_path)
    assert [candidate for _, candidate, _ in expected["history"]] == ["a", "b"]
    removed = expected.pop("removed") if version in releases("0.3.0") else {}
    numbers = expected.pop("numbers") if version in releases("0.5.0") else {}
    async with STORES[store](tmp_path) as url:
        if removed:  # first, so that nothing else has raised the engine's counters
            tokens = await formats.use_names(url)
            assert [kind for kind, token in removed.items() if tokens[kind] <= token] == []
        assert await workloads.read_state(url) == expected
        token = await workloads.lead_once(url, "new")
        assert token > expected["history"][-1][0]
        expected["history"].append([token, "new", "body_ended"])
        assert await workloads.read_state(url) == expected
        async with workloads.connect(url) as cluster:
            with pytest.raises(InvalidInput, match="slots"):  # the stored size is 2
                async with Semaphore(cluster, "workers", 3, fenced=True).hold():
                    pass
        if numbers:
            await extensions.check_values(url, numbers)
        if store in workloads.FENCED_STORES:
            assert workloads.raise_fence(url, workloads.FENCE_TOKEN + 1) == workloads.FENCE_TOKEN


@pytest.mark.long
@pytest.mark.parametrize("version", releases())
async def test_disk_over_the_limit_elects_and_the_url_raises_the_limit(version, tmp_path):
    token, digest = unpack(version, "large-disk", tmp_path)
    url = f"cluster://{tmp_path}/data?cluster=incumbent&node=a&peers=a@{free_address()}"
    assert await workloads.lead_once(url, "new") > token
    with pytest.raises(Overloaded, match="raise stored_bytes_max"):
        await workloads.write_bulk(url, ["extra"])
    await workloads.write_bulk(f"{url}&stored_bytes_max={256 << 20}", ["extra"])
    assert await workloads.read_bulk(url) == digest
