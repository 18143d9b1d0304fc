"""`@locked` on async functions, regular functions and methods."""

import asyncio
import contextlib
import inspect
from types import SimpleNamespace

import pytest

import incumbent
import incumbent.blocking
from incumbent.errors import EngineUnavailable, InvalidInput, LeadershipLost, LockTaken, Unsupported
from incumbent.recipes import Lock, blocking, held_term, locked
from incumbent.recipes.decorator import LockTarget
from tests.examples import ROOT, run, sections
from tests.leadership.lab import Lab, cut
from tests.sim.loop import simulate


def test_calls_with_the_same_name_wait_for_each_other():
    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as cluster:

            @locked(cluster, "{region}-{order.id}")
            async def ship(order, region="eu"):
                """Ship it."""
                await asyncio.sleep(1)
                return held_term().election, held_term().token, round(lab.now_s - began)

            began = lab.now_s
            a, b, c = await asyncio.gather(*(ship(SimpleNamespace(id=n)) for n in (1, 2, 1)))
            assert [each[::2] for each in (a, b, c)] == [("lock/eu-1", 1), ("lock/eu-2", 1), ("lock/eu-1", 2)]
            assert c[1] > a[1]
            assert (ship.__name__, ship.__doc__) == ("ship", "Ship it.")
            assert inspect.iscoroutinefunction(ship)
            with pytest.raises(Unsupported, match="@locked"):
                held_term()

    simulate(story, seed=1)


@pytest.mark.parametrize("timeout", [None, 2])
def test_a_taken_lock_skips_or_raises_and_an_outage_always_raises(timeout):
    async def work():
        return "done"

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect() as one, lab.connect(engine) as two:
            skips = locked(two, "x", if_taken="skip", timeout=timeout)(work)
            raises = locked(two, "x", if_taken="raise", timeout=timeout)(work)
            async with Lock(one, "x").hold():
                began = lab.now_s
                assert await skips() is None
                assert lab.now_s - began == pytest.approx(timeout or 0, abs=0.1)
                with pytest.raises(LockTaken, match="'x' is taken") as raised:
                    await raises()
                assert raised.value.name == "x"
            assert [await skips(), await raises()] == ["done", "done"]
            cut(engine)
            for function in (skips, raises):
                with pytest.raises(EngineUnavailable):
                    await function()

    simulate(story, seed=1)


def test_a_method_finds_its_cluster_and_is_cancelled_with_its_lock():
    class Shop:
        @locked(lambda self: self.cluster, lambda order_id: f"order-{order_id}", holder="shop")
        async def ship(self, work, *, order_id):
            await work()

    async def story(sim):
        lab, shop = Lab(sim), Shop()
        engine = lab.engine()

        async def fail():
            assert lab.members("lock/order-7") == ["shop"]
            raise KeyError

        async def lose():
            cut(engine)
            await asyncio.Event().wait()

        async with lab.connect(engine) as shop.cluster:
            with pytest.raises(KeyError):
                await shop.ship(fail, order_id=7)
            assert lab.members("lock/order-7") == []
            with pytest.raises(InvalidInput, match="would wait forever"):
                await shop.ship(lambda: shop.ship(fail, order_id=7), order_id=7)
            with pytest.raises(LeadershipLost):
                await shop.ship(lose, order_id=7)

    simulate(story, seed=1)


@pytest.mark.slow
def test_regular_functions_use_a_blocking_cluster(tmp_path):
    cluster = incumbent.blocking.connect(tmp_path / "locks", ttl=60)

    def work(number):
        return held_term().election, held_term().token

    async def later(number):
        pytest.fail("ran without the lock")

    waits, skips, raises = (
        locked(cluster, "n{number}", if_taken=how)(work) for how in ("wait", "skip", "raise")
    )
    with cluster:
        with blocking.Lock(cluster, "n1").hold() as term:
            assert skips(1) is None
            with pytest.raises(LockTaken):
                raises(number=1)
            assert skips(2)[0] == "lock/n2"
        assert waits(1) > ("lock/n1", term.token)
        with pytest.raises(InvalidInput, match="returned a coroutine"):
            locked(cluster, "x")(lambda: later(1))()


@pytest.mark.slow
async def test_the_documented_examples(tmp_path):
    (function,) = sections(ROOT / "docs/guides/locks.md")["Locking a function"]
    calls = []
    with incumbent.Client(tmp_path / "locks") as client:
        names = await run(
            function, client=client, mark_shipped=lambda _, fencing_token: calls.append(fencing_token > 0)
        )
        names["ship"](7)
    assert calls == [True]


def plain(order): ...


async def coroutine(order): ...


def generator():
    yield


async def async_generator():
    yield


LAZY = incumbent.blocking.connect("local:///never-opened")


@pytest.mark.parametrize(
    ("options", "function", "message"),
    [
        ({}, generator, "is a generator"),
        ({}, async_generator, "is a generator"),
        ({}, contextlib.contextmanager(generator), "is a generator"),
        ({}, staticmethod(plain), "below @staticmethod"),
        ({}, classmethod(plain), "below @classmethod"),
        ({}, dict, "decorate a function"),
        ({"cluster": "local:///x"}, coroutine, "an async function needs"),
        ({"cluster": "redis://:secret@host"}, plain, "type builtins.str; a regular function needs"),
        ({"cluster": incumbent.connect("local:///never-opened")}, coroutine, "async with"),
        ({"cluster": lambda self: self}, plain, "cluster: uses 'self'"),
        ({"name": "{id}"}, plain, "uses 'id'.*parameters are: order"),
        ({"name": "{}"}, plain, "uses ''"),
        ({"name": "{"}, plain, "brace twice"),
        ({"name": lambda *args: "x"}, plain, "by name"),
        ({"name": 7}, plain, "pass a string"),
        ({"if_taken": "ignore"}, plain, "wait, skip, raise"),
        ({"timeout": 5}, plain, "add if_taken"),
        ({"timeout": -1, "if_taken": "skip"}, plain, "^timeout: "),
    ],
)
def test_mistakes_are_reported_when_decorating(options, function, message):
    with pytest.raises(InvalidInput, match=message):
        locked(**{"cluster": LAZY, "name": "x", **options})(function)


@pytest.mark.parametrize(
    ("cluster", "name", "message"),
    [(LAZY, "{order}", "address"), (LAZY, lambda: 7, "returned int"), (lambda: None, "x", "NoneType")],
)
def test_other_mistakes_are_reported_before_the_engine_is_asked(cluster, name, message):
    with pytest.raises(InvalidInput, match=message):
        locked(cluster, name)(plain)(object())


@pytest.mark.parametrize("name", ["{order}", "{order!r}"])
@pytest.mark.parametrize("order", [(1, object()), plain, object().__eq__, {"a", "b"}])
def test_a_name_that_would_differ_between_processes_is_rejected(name, order):
    with pytest.raises(InvalidInput, match="^name: would contain a (memory address|set)"):
        locked(LAZY, name)(plain)(order)


def test_text_that_looks_like_an_address_is_a_valid_name():
    target = LockTarget(plain, LAZY, "{order[0]}-{order[0]!s:.2}-{order[1]:03}")
    assert target.find([("<a at 0x1>", 7)], {})[1] == "<a at 0x1>-<a-007"
