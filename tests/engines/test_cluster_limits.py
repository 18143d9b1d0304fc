"""An embedded voter accepts the limits of `incumbent serve` in its URL."""

import pytest

from incumbent.cli.settings import settings
from incumbent.engines.cluster import parse
from incumbent.errors import InvalidInput
from incumbent.node.limits import SETTABLE_LIMITS, Limits

URL = "cluster:///data?cluster=app&node=a&peers=a@127.0.0.1:7400"


@pytest.mark.parametrize("name", SETTABLE_LIMITS)
def test_url_option_matches_the_serve_setting(name):
    served = settings(None, {}, {"node": "a", "data_dir": "/data", name: "12345"})
    assert parse(f"{URL}&{name}=12345").limits == served.voter.limits != Limits()


@pytest.mark.parametrize("value", ["", "0", "-1", "1.5", "96MiB", "²", str(1 << 41)])
def test_invalid_limit_names_the_option(value):
    with pytest.raises(InvalidInput, match="stored_bytes_max"):
        parse(f"{URL}&stored_bytes_max={value}")
