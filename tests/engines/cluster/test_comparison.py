"""`incumbent doctor` finds out whether the voters in a URL are one cluster."""

import pytest

from tests.cli.operating import command
from tests.engines.comparing import expect_separate, expect_together, hosts, other_name, proxied
from tests.voter.cluster import STEADY, cluster

pytestmark = pytest.mark.slow


def url(*addresses):
    return f"cluster://{hosts(*addresses)}"


async def test_two_clusters_with_the_same_names_are_a_fault(tmp_path):
    async with cluster(tmp_path / "first", "a") as first, cluster(tmp_path / "second", "a") as second:
        a, b = first.addresses["a"], second.addresses["a"]
        await expect_separate(url(a, b), [a], [b])


async def test_voters_their_other_names_and_one_that_is_down_are_not_blamed(tmp_path):
    async with cluster(tmp_path, *"abc", timing=STEADY) as nodes:
        a, b, c = nodes.addresses.values()
        with proxied(tmp_path, b) as proxy:
            await expect_together(url(a, b, c, other_name(a), proxy))
        await nodes.stop("c")
        await expect_together(url(a, b, c), not_compared=[c])
        verdict = (await command("doctor", url(a, b, c), "--write")).splitlines()[-1]
        assert verdict.endswith("check the servers that are listed as not-compared")
