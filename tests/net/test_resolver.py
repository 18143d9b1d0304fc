"""Lookups that fail, hang or return a new address."""

import asyncio
import os
import socket
import time

import pytest

from incumbent.net import resolver
from incumbent.net.resolver import resolve
from tests.net.resolvers import NAME

OLD, NEW = ["127.0.0.1"], ["127.0.0.2"]


@pytest.fixture
async def hanging(dns, monkeypatch):
    """The name was resolved once. It has moved since, and its lookups hang."""
    monkeypatch.setattr(resolver, "SLOW_S", 0.01)
    await resolve(NAME)
    dns.names[NAME] = NEW
    dns.hanging.add(NAME)


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(resolver, "SLOW_S", 10)


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_numeric_address_needs_no_thread_and_no_turn_of_the_loop(address, monkeypatch):
    monkeypatch.setattr(resolver, "_threads", None)
    with pytest.raises(StopIteration) as returned:
        resolve(address).send(None)
    assert returned.value.value == [address]


async def test_moved_name_is_followed_immediately(dns):
    assert await resolve(NAME) == OLD
    dns.names[NAME] = NEW
    assert await resolve(NAME) == NEW


async def test_unknown_name_raises_the_resolvers_error_until_it_exists(dns):
    with pytest.raises(socket.gaierror, match="Temporary failure"):
        await resolve("other.test")
    dns.names["other.test"] = NEW
    assert await resolve("other.test") == NEW


async def test_failing_lookups_return_the_last_addresses_and_warn_once(dns, caplog):
    await resolve(NAME)
    dns.names.clear()
    assert [await resolve(NAME) for _ in range(3)] == [OLD] * 3
    assert caplog.text.count(f"cannot resolve {NAME}") == 1


async def test_hanging_lookup_is_shared_and_its_late_result_counts(dns, hanging):
    assert [await resolve(NAME) for _ in range(20)] == [OLD] * 20
    lookup, _ = resolver.host_name(NAME).refresh()
    dns.released.set()
    lookup.result(10)
    assert dns.lookups == [NAME] * 2
    dns.released.clear()
    assert await resolve(NAME) == NEW


async def test_slow_first_lookup_is_awaited_although_another_caller_gave_up(dns, monkeypatch):
    monkeypatch.setattr(resolver, "SLOW_S", 0)
    dns.hanging.add(NAME)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(resolve(NAME), 0.01)
    asyncio.get_running_loop().call_later(0.02, dns.released.set)
    assert await resolve(NAME) == OLD
    assert dns.lookups == [NAME]


async def test_hanging_names_do_not_delay_another(dns):
    dns.hanging = {f"{number}.test" for number in range(10)}
    for name in dns.hanging:
        resolver.host_name(name).refresh()
    assert await asyncio.wait_for(resolve(NAME), 10) == OLD


async def test_least_recently_used_name_is_forgotten(dns):
    await resolve(NAME)
    dns.names.clear()
    for number in range(resolver.NAMES_MAX):
        resolver.host_name(f"{number}.test")
    with pytest.raises(socket.gaierror):
        await resolve(NAME)


async def test_lookup_on_a_busy_loop_returns_the_new_address_in_one_turn(dns, hanging, monkeypatch):
    monkeypatch.setattr(resolver, "SLOW_S", 0.2)
    resolving = asyncio.Task(resolve(NAME))  # never eager
    await asyncio.sleep(0)
    lookup, _ = resolver.host_name(NAME).refresh()
    dns.released.set()
    lookup.result(10)
    time.sleep(resolver.SLOW_S)
    await asyncio.sleep(0)
    assert resolving.result() == NEW


@pytest.mark.linux
def test_forked_child_does_not_wait_for_its_parents_lookup(dns):
    dns.hanging.add(NAME)
    resolver.host_name(NAME).refresh()
    if (pid := os.fork()) == 0:
        try:
            dns.hanging.clear()
            os._exit(asyncio.run(asyncio.wait_for(resolve(NAME), 5)) != OLD)
        finally:
            os._exit(1)
    assert os.waitpid(pid, 0)[1] == 0
