"""The pytest plugin with `--loop`, which runs the tests on another kind of event loop.

It applies to async tests and to `asyncio.run` in the tests' own process. Eager tasks also apply in simulated time.
"""

import asyncio
import warnings
from importlib import import_module

LOOPS = ("uvloop", "eager")
BOTH = "uvloop-eager"
"""The release check only runs this combination, which takes half the time."""


def pytest_addoption(parser):
    parser.addoption(
        "--loop", choices=(*LOOPS, BOTH), help="see `make test-loops`, which installs what this needs"
    )


def pytest_configure(config):
    # Policies are deprecated, but nothing else chooses the loop of every `asyncio.run`.
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        use_loop(config.option.loop)


def use_loop(name):
    if name in ("uvloop", BOTH):
        asyncio.set_event_loop_policy(import_module("uvloop").EventLoopPolicy())
    if name == "eager":
        use_eager_tasks(asyncio.eager_task_factory)
    elif name == BOTH:
        use_eager_tasks(eager_task_for_uvloop)


def eager_task_for_uvloop(loop, coroutine, **options):
    """uvloop passes its own `eager_start`, which would override that of asyncio's factory."""
    return asyncio.Task(coroutine, loop=loop, **options | {"eager_start": True})


def use_eager_tasks(factory):
    from tests.sim import loop as simulated

    class EagerPolicy(type(asyncio.get_event_loop_policy())):
        def new_event_loop(self):
            loop = super().new_event_loop()
            loop.set_task_factory(factory)
            return loop

    class EagerVirtualLoop(simulated.VirtualLoop):
        def __init__(self, clock):
            super().__init__(clock)
            self.set_task_factory(factory)

    asyncio.set_event_loop_policy(EagerPolicy())
    simulated.VirtualLoop = EagerVirtualLoop
