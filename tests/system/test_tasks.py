"""Tasks start in the same way with and without a task factory."""

import asyncio
from contextvars import Context, ContextVar

import pytest

from incumbent.system.tasks import start_task

VARIABLE = ContextVar("variable", default="unset")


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
