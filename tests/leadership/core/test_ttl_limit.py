"""A `Client` accepts a limited number of TTLs."""

import pytest

from incumbent import Client
from incumbent.errors import InvalidInput
from incumbent.recipes.blocking import Membership


@pytest.mark.slow
def test_a_client_with_15_other_ttls_accepts_only_its_own(tmp_path):
    def take(ttl):
        with client.lock("x", ttl=ttl):
            pass

    with Client(tmp_path) as client:
        for ttl in range(100, 115):
            take(ttl)
        take(30)
        with Membership(client, "web").join(), pytest.raises(InvalidInput, match="different TTLs"):
            take(99)
