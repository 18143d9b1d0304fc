"""The standard names that an application's tests often replace with mocks, as they were before any such patch.

Our threads run during those tests. With a mocked `asyncio.sleep` they would never wait, and a mocked `threading.Thread`
would never start them. ruff rejects both names in other modules. This module may be imported during such a patch too.
"""

import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING
lazy from asyncio.tasks import sleep as sleep  # noqa: PLC0414  - exported; the fences don't need asyncio

if TYPE_CHECKING:
    from threading import Thread as Thread  # noqa: PLC0414, TID251  - exported
else:
    Thread = threading._MainThread.__base__  # noqa: SLF001  - the public name may be a mock already


def daemon_thread(name: str, target: Callable[[], object]) -> Thread:
    """Return a thread that has not started. Under gevent it is a greenlet, unlike a `BackgroundThread`."""
    return _thread_class()(target=target, name=name, daemon=True)


def _thread_class() -> type[Thread]:
    """Once gevent has patched the module, only its own subclass can be joined."""
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    if is_patched is not None and is_patched("threading"):
        return getattr(sys.modules["gevent.threading"], "Thread", Thread)
    return Thread
