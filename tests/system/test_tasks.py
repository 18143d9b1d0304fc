"""Tasks start in the same way with and without a task factory, and awaiting them loses no cancellation."""

import ast
import asyncio
import re
from contextvars import Context, ContextVar

import pytest

from incumbent.system.tasks import gather, start_task
from tests.examples import ROOT

VARIABLE = ContextVar("variable", default="unset")
NOT_IN_APPLICATIONS = {"conformance", "demo", "sim"}


@pytest.mark.parametrize(
    "factory", [None, lambda loop, work, **_: asyncio.Task(work, loop=loop)], ids=["default", "no context"]
)
async def test_task_inherits_the_callers_variables_unless_it_gets_a_context(factory):
    async def read():
        return VARIABLE.get()

    asyncio.get_running_loop().set_task_factory(factory)
    VARIABLE.set("caller")
    assert await start_task(read()) == "caller"
    assert await start_task(read(), context=Context()) == "unset"


async def fail():
    raise ConnectionError


async def test_gather_returns_the_results_in_order_or_raises_the_first_error():
    assert await gather(asyncio.sleep(0.01, "late"), asyncio.sleep(0, "early")) == ["late", "early"]
    with pytest.raises(ConnectionError):
        await gather(asyncio.sleep(0), fail())


@pytest.mark.parametrize("steps", [1, 2, 3])
async def test_gather_keeps_a_cancellation_that_arrives_together_with_an_error(steps):
    caller = asyncio.create_task(gather(fail(), asyncio.sleep(0.01)))
    for _ in range(steps):
        await asyncio.sleep(0)
    assert caller.cancel()
    await asyncio.wait([caller])
    assert caller.cancelled()


async def test_gather_raises_the_error_while_an_earlier_cancellation_is_handled():
    async def clean_up():
        try:
            await asyncio.Event().wait()
        finally:
            await gather(fail())

    caller = asyncio.create_task(clean_up())
    await asyncio.sleep(0)
    caller.cancel()
    with pytest.raises(ConnectionError):
        await caller


def can_lose_a_cancellation(node):
    """On Python 3.11, `wait_for` drops one that arrives together with the result. `asyncio.timeout` doesn't."""
    if isinstance(node, ast.Await) and isinstance(node.value, ast.Call):
        return ast.unparse(node.value.func) == "asyncio.wait_for"
    return isinstance(node, ast.Call) and ast.unparse(node.func) == "asyncio.gather" and not node.keywords


def test_the_library_awaits_nothing_that_can_lose_a_cancellation():
    source = ROOT / "src/incumbent"
    found = set()
    for path in source.rglob("*.py"):
        name = path.relative_to(source)
        text = path.read_text(encoding="utf-8")
        is_suspect = NOT_IN_APPLICATIONS.isdisjoint(name.parts) and re.search(
            r"asyncio\.(gather|wait_for)", text
        )
        if is_suspect and any(map(can_lose_a_cancellation, ast.walk(ast.parse(text)))):
            found.add(name.as_posix())
    assert found == {"system/tasks.py"}
