"""An operator without permission gets the error immediately."""

import math

import pytest

from incumbent.cli.options import parse_address
from incumbent.errors import NotAllowed
from incumbent.voter.client.operator import Operator
from tests.releases.processes import free_address, voter


@pytest.mark.slow
async def test_rejected_operator_does_not_retry(tmp_path):
    address, config = free_address(), tmp_path / "voter.toml"
    config.write_text('insecure = true\n[[allow]]\noperator = true\nnames = ["ops"]\n')
    async with voter("a", tmp_path / "a", address, "--peers", f"a={address}", "--config", config):
        operator = Operator("incumbent", [parse_address("endpoints", address)], deadline=math.inf)
        with pytest.raises(NotAllowed):
            await operator.fetch_state()
