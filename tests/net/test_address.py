"""Recipes, the command line and URLs read addresses with one parser."""

import pytest

from incumbent.cli.options import parse_address
from incumbent.engines import cluster
from incumbent.engines.url import EngineUrl
from incumbent.errors import InvalidInput
from incumbent.net.address import address_of


def in_url(text):
    (host,) = EngineUrl.parse(f"etcd://{text}").hosts
    return host.name, host.port


def in_peers(text):
    return cluster.parse(f"cluster:///data?cluster=c&node=a&insecure=1&peers=a@{text}").peers["a"]


READERS = [lambda text: address_of("x", text), lambda text: parse_address("x", text), in_url, in_peers]


@pytest.mark.parametrize("read", READERS)
def test_valid_addresses(read):
    assert read("db:7001") == read(" db:7001 ") == ("db", 7001)
    assert read("[fd00::1]:65535") == ("fd00::1", 65535)


@pytest.mark.parametrize("read", READERS)
def test_invalid_addresses(read):
    for text in (
        "fd00::1",
        "::1",
        ":1",
        "[::1",
        "[::1]1",
        "[]:1",
        "a:b:1",
        "a:65536",
        "a:²",
        "a:" + "1" * 5000,
    ):
        with pytest.raises(InvalidInput):
            read(text)


def test_only_recipes_accept_ipv6_without_brackets():
    assert address_of("listen", "::1:7001") == ("::1", 7001)
    assert address_of("listen", ":::0") == ("::", 0)
    for read in READERS[1:]:
        with pytest.raises(InvalidInput):
            read("::1:7001")
