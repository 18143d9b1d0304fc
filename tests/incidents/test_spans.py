"""A trace shows failed work as a failure."""

import pytest

import incumbent
from tests.leadership.reports.test_tracing import spans

__all__ = ["spans"]


@pytest.mark.slow
async def test_a_term_whose_work_raises_is_an_error(spans, tmp_path):
    async with incumbent.connect(tmp_path, ttl=600) as cluster:
        with pytest.raises(KeyError):
            async with cluster.election("e").campaign():
                raise KeyError
    (term,) = spans("term")
    assert (term.attributes["error.type"], term.status.is_ok) == ("KeyError", False)
