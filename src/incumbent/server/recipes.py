"""HTTP endpoints for a node of a replicated recipe.

The endpoints are::

    GET /livez     200 while the node's event loop responds
    GET /readyz    200 if the node is ready, else 503 with the reason
    GET /metrics   Prometheus text format 0.0.4
"""

import asyncio
from collections.abc import Callable
from dataclasses import fields
from functools import partial
from http import HTTPStatus
from typing import Any, Final, Protocol

from incumbent.server import certificate, metrics_text
from incumbent.server.http import TEXT, PageAnswer, Pages
from incumbent.system.threads import on_loop

STATUS_TIMEOUT_S: Final = 1.0


class HasStatus(Protocol):
    def status(self) -> Any:
        """A dataclass with `problem` and `METRIC_PREFIX`. Fields with "help" in their metadata are gauges."""


def pages(node: HasStatus) -> Pages:
    """Return the endpoints of a `Standby`, `ShardedStandby` or `PartitionLogs` for `StatusServer`. Call this
    on the node's event loop.
    """
    loop = asyncio.get_running_loop()

    def respond(render: Callable[[Any], PageAnswer], _: str) -> PageAnswer:
        try:
            return render(on_loop(loop, node.status, STATUS_TIMEOUT_S))
        except TimeoutError:
            return HTTPStatus.SERVICE_UNAVAILABLE, TEXT, "the event loop does not respond\n"

    return {
        "/livez": partial(respond, lambda _: (HTTPStatus.OK, TEXT, "ok\n")),
        "/readyz": partial(respond, _ready),
        "/metrics": partial(respond, _metrics),
    }


def _ready(status: Any) -> PageAnswer:
    code = HTTPStatus.SERVICE_UNAVAILABLE if status.problem else HTTPStatus.OK
    return code, TEXT, f"{status.problem or 'ok'}\n"


def _metrics(status: Any) -> PageAnswer:
    gauges = [("ready", "1 while this node is ready", int(not status.problem))]
    gauges += [
        (one.name, one.metadata["help"], int(getattr(status, one.name)))
        for one in fields(status)
        if one.metadata
    ]
    lines = certificate.exposition()
    for suffix, text, value in gauges:
        lines += metrics_text.gauge(f"{status.METRIC_PREFIX}_{suffix}", text, value)
    return metrics_text.response(lines)
