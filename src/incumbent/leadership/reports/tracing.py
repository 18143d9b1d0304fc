"""OpenTelemetry spans for campaigns, terms and handovers. Does nothing unless the application imported it."""

import os
import sys
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from incumbent.leadership.events import EventKind, TermEvent
from incumbent.leadership.results import Handover, ResultCode
from incumbent.leadership.support.environment import log

if TYPE_CHECKING:
    from opentelemetry.context import Context
    from opentelemetry.trace import Span

DISABLED_VARIABLE: Final = "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"


def is_imported() -> bool:
    return "opentelemetry.trace" in sys.modules


def is_enabled() -> bool:
    """Whether the application has set a tracer provider. Other libraries import the API without using it."""
    trace = sys.modules.get("opentelemetry.trace")
    get_provider = getattr(trace, "get_tracer_provider", None)  # another thread may still be importing it
    if get_provider is None or type(get_provider()).__name__ in ("ProxyTracerProvider", "NoOpTracerProvider"):
        return False
    return "incumbent" not in os.environ.get(DISABLED_VARIABLE, "").replace(" ", "").split(",")


class CampaignSpans:
    """One span for the wait, and one for the term.

    Neither becomes the current span: a term can last for weeks, and all its work would be one trace.
    """

    def __init__(self, election: str, candidate: str) -> None:
        from opentelemetry import context

        self._parent = context.get_current()
        self._attributes = {"incumbent.election": election, "incumbent.candidate": candidate}
        self._span: Span | None = _start("incumbent.campaign", self._attributes, self._parent)
        self._span.set_attribute("incumbent.elected", value=False)

    def tell(self, event: TermEvent) -> None:
        span = self._span
        if span is None or event.kind is EventKind.EXTENDED:
            return
        if event.kind is EventKind.JEOPARDY:
            span.add_event("renewal overdue")
        elif event.kind is EventKind.ELECTED:
            from opentelemetry.trace import set_span_in_context

            span.set_attribute("incumbent.elected", value=True)
            self.close()
            # As text, because many backends store numbers as doubles.
            attributes = {**self._attributes, "incumbent.token": str(event.token)}
            self._span = _start("incumbent.term", attributes, set_span_in_context(span, self._parent))
        else:
            span.set_attribute("incumbent.reason", str(event.reason))
            if event.error is not None:
                span.set_attribute("error.type", event.error)
                _fail(span, f"the work failed with {event.error}")
            elif event.kind is EventKind.LOST:
                _fail(span, f"leadership lost: {event.reason}")
            self.close()

    def close(self) -> None:
        span, self._span = self._span, None
        if span is not None:
            span.end()


async def trace_handover(election: str, token: int, handover: Awaitable[Handover]) -> Handover:
    """Await `handover`, inside a span if tracing is enabled."""
    span = None
    with logged_failure(election):
        if is_enabled():
            attributes = {"incumbent.election": election, "incumbent.token": str(token)}
            span = _start("incumbent.handover", attributes, None)
    if span is None:
        return await handover
    try:
        result = await handover
        with logged_failure(election):
            _describe(span, result)
        return result
    finally:
        with logged_failure(election):
            span.end()


@contextmanager
def logged_failure(election: str) -> Iterator[None]:
    """Log an error instead of raising it. The SDK passes on the errors of an application's sampler."""
    try:
        yield
    except Exception:
        log.exception("%s: recording metrics or spans failed; the election continues", election)


def _describe(span: Span, result: Handover) -> None:
    span.set_attributes({"incumbent.result": str(result.code), "incumbent.successor": result.successor})
    if result.leaderless_s is not None:
        span.set_attribute("incumbent.leaderless_seconds", result.leaderless_s)
    if result.code is not ResultCode.DONE:
        _fail(span, f"not handed over: {result.code}")


def _start(name: str, attributes: dict[str, str], parent: Context | None) -> Span:
    from opentelemetry.trace import get_tracer

    return get_tracer("incumbent").start_span(name, parent, attributes=attributes)


def _fail(span: Span, description: str) -> None:
    from opentelemetry.trace import Status, StatusCode

    span.set_status(Status(StatusCode.ERROR, description))
