"""Benchmarks measure time, so the tests that run them belong to the serial step of `make test-long`."""

import pytest


def pytest_itemcollected(item):
    if item.get_closest_marker("slow"):
        item.add_marker(pytest.mark.long)
        item.add_marker(pytest.mark.timing)
