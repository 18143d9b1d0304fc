"""The benchmark of the fences compares each insert with an unfenced one."""

import pytest

from tests.benches.scripts import printed


@pytest.mark.slow
def test_each_database_has_a_fenced_and_an_unfenced_case():
    cases = printed("bench.costs.fences", "--inserts", "3")["cases"]
    assert [(case["name"].split()[1], case["n"]) for case in cases] == 8 * [("fenced", 3), ("unfenced", 3)]
