"""A password function, without a server. `tests/security/test_logins.py` uses one on each engine."""

import asyncio
import pickle
import threading
from functools import partial

import pytest

import incumbent
from incumbent.engines import password as module
from incumbent.engines import registry
from incumbent.engines.password import PasswordFunction, UrlText, replace_password
from incumbent.engines.url import read_url
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed


class Account:
    def __init__(self):
        self.password, self.is_down, self.tried = "one", False, []
        self.source = PasswordFunction(self.fetch)

    def fetch(self):
        if self.is_down:
            raise OSError("no token")
        return self.password

    async def connect(self):
        self.tried.append(self.source.current())
        if self.tried[-1] != self.password:
            raise NotAllowed("wrong password")


async def test_a_failing_function_is_an_outage_once_its_previous_result_is_rejected(caplog):
    account = Account()
    await account.source.log_in(account.connect)
    account.is_down = True
    await account.source.log_in(account.connect)
    account.password = "two"
    for _ in range(3):
        with pytest.raises(EngineUnavailable, match="password function raised OSError: no token"):
            await account.source.log_in(account.connect)
    account.is_down = False
    await account.source.log_in(account.connect)
    assert account.tried == ["one", "one", "one", "two"]
    assert caplog.text.count("no token") == 1


@pytest.mark.parametrize("fault", [None, "", SystemExit(2), asyncio.CancelledError()], ids=repr)
async def test_any_later_fault_of_the_function_is_a_failure_like_an_exception(fault, caplog):
    results = iter(["one", fault, fault, fault])

    def function():
        if isinstance(result := next(results), BaseException):
            raise result
        return result

    account = Account()
    account.source = PasswordFunction(function)
    for _ in range(2):
        await account.source.log_in(account.connect)
    assert account.tried == ["one", "one"]
    assert len(caplog.messages) == 1
    account.password = "two"
    with pytest.raises(EngineUnavailable, match="password function"):
        await account.source.log_in(account.connect)


async def test_a_call_that_hangs_is_shared_and_later_replaced(monkeypatch):
    released, calls = threading.Event(), []

    def function():
        calls.append(None)
        return "new" if len(calls) > 1 else released.wait() and "old"

    source = PasswordFunction(function)
    try:
        for _ in range(3):
            with pytest.raises(EngineUnavailable, match="did not return"):
                await source.refresh(0.01)
        while not calls:
            await asyncio.sleep(0.01)
        assert len(calls) == 1
        monkeypatch.setattr(module, "CALL_S_MAX", 0)
        await source.refresh()
        assert source.current() == "new"
    finally:
        released.set()


async def coroutine():
    return "secret"


@pytest.mark.parametrize(
    "function", [lambda: None, lambda: "", lambda: b"secret", lambda: "secret\0", coroutine]
)
async def test_a_result_that_is_not_text_is_rejected(function):
    with pytest.raises(InvalidInput, match=r"^password: ") as raised:
        async with incumbent.connect("redis://127.0.0.1:1", password=function):
            pass
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    ("url", "password"),
    [
        ("redis://h", "secret"),
        ("redis://h?password_file=/file", str),
        ("postgresql://h/app?password=secret", str),
        ("cluster://h:1", str),
        ("local:///elections", str),
    ],
)
@pytest.mark.parametrize("connect", [incumbent.connect, incumbent.blocking.connect])
def test_connect_rejects_a_function_that_would_be_ignored(connect, url, password):
    with pytest.raises(InvalidInput, match=r"^password: "):
        connect(url, password=password)


@pytest.mark.parametrize(
    ("url", "password", "expected"),
    [
        ("postgresql://a%40b:old@h/app?x=@", "p@:/", "postgresql://a%40b:p%40%3A%2F@h/app?x=@"),
        ("postgresql:///app?host=/run", "new", "postgresql://:new@/app?host=/run"),
        ("postgresql://app:old@h/app", "x" * 6900, "postgresql://app@h/app"),
    ],
    ids=["escaped", "socket", "too long"],
)
async def test_the_guardians_url_has_the_password_if_it_fits(url, password, expected):
    source = PasswordFunction(lambda: password)
    await source.refresh()
    made = replace_password(read_url(url), source)
    assert made.text == expected
    assert password not in f"{made} {made!r} {source!r}"


async def test_a_url_can_be_pickled_after_its_function_was_called():
    url = registry.resolve("redis://app@127.0.0.1:1", partial(str, "secret"))
    with pytest.raises(EngineUnavailable):
        await registry.connect(url)
    assert pickle.loads(pickle.dumps(url)).password_function.function() == "secret"


def test_a_proxy_of_a_url_with_a_function_keeps_that_function():
    url = UrlText("redis://me@cache")
    url.password_function = partial(str, "secret")

    class Proxy(str):
        __slots__ = ()

        def __getattr__(self, name):
            return getattr(url, name)

    assert registry.resolve(Proxy(url)).password_function.function is url.password_function
