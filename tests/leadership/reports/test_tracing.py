"""Campaigns, terms and handovers become spans if the application uses OpenTelemetry."""

import asyncio
import subprocess
import sys

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import Span, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ParentBased

import incumbent
from incumbent.leadership.reports import instruments, tracing
from tests.leadership.lab import Lab
from tests.releases.processes import until
from tests.sim.loop import simulate


@pytest.fixture
def spans(monkeypatch):
    exporter, provider = InMemorySpanExporter(), TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)  # the real one can be set only once
    return lambda name: [span for span in exporter.get_finished_spans() if span.name == f"incumbent.{name}"]


@pytest.mark.slow
async def test_a_handover_with_its_campaigns_and_terms(spans, tmp_path):
    async with incumbent.connect(tmp_path, ttl=600) as one, incumbent.connect(tmp_path, ttl=600) as two:
        first, tokens = one.election("e", candidate="a"), []

        async def lead(term):
            tokens.append(term.token)
            await asyncio.Event().wait()

        async def both_stand():
            return len(await first.candidates()) == 2

        async with asyncio.TaskGroup() as group:
            with trace.get_tracer("app").start_as_current_span("request") as request:
                tasks = [group.create_task(first.run(lead))]
            await until(lambda: tokens)
            tasks.append(group.create_task(two.election("e", candidate="b").run(lead)))
            await until(both_stand)
            assert not (await first.handover("nobody")).ok
            assert (await first.handover("b", warm_s=45)).ok
            await until(lambda: len(tokens) == 2)
            tasks[0].cancel()
            await asyncio.wait([tasks[0]])
            tasks[1].cancel()
    campaign, term = spans("campaign")[0], spans("term")[0]
    who = {"incumbent.election": "e", "incumbent.candidate": "a"}
    assert campaign.attributes == who | {"incumbent.elected": True}
    assert term.attributes == who | {"incumbent.token": str(tokens[0]), "incumbent.reason": "handed_over"}
    assert (campaign.parent, term.parent) == (request.get_span_context(), campaign.context)
    results = [(span.attributes["incumbent.result"], span.status.is_ok) for span in spans("handover")]
    assert results == [("no_candidate", False), ("done", True)]


def test_a_lost_term_is_an_error_and_an_abandoned_campaign_is_not(spans):
    instruments.report_campaign("e", "a").close()
    report = instruments.report_campaign("e", "a")
    for kind, reason in (("elected", None), ("jeopardy", None), ("lost", incumbent.Reason.EXPIRED)):
        fields = dict.fromkeys(("token", "time_ns", "pid", "deadline_ns"), 1)
        kind_ = incumbent.EventKind(kind)
        report.tell(incumbent.TermEvent(kind=kind_, election="e", candidate="a", reason=reason, **fields))
    report.close()
    abandoned, _ = spans("campaign")
    assert (abandoned.attributes["incumbent.elected"], abandoned.status.is_ok) == (False, True)
    (term,) = spans("term")
    assert term.status.description == "leadership lost: expired"
    assert [event.name for event in term.events] == ["renewal overdue"]


def test_it_is_off_without_a_provider():
    assert instruments.report_campaign("e", "a") is None


def test_the_standard_variable_turns_it_off(spans, monkeypatch):
    assert tracing.is_enabled()
    monkeypatch.setenv(tracing.DISABLED_VARIABLE, "redis, incumbent")
    assert not tracing.is_enabled()


async def test_a_broken_instrument_does_not_affect_the_election(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(instruments, "INSTRUMENTS", [lambda *_: 1 / 0, lambda *_: object()])
    async with incumbent.connect(tmp_path, ttl=600) as cluster, cluster.election("e").campaign() as term:
        assert term.is_valid
    assert "recording metrics or spans failed" in caplog.text


@pytest.mark.slow
def test_nothing_is_imported_if_the_application_does_not_use_it(tmp_path):
    program = f"""
import sys, incumbent.blocking
with incumbent.blocking.connect("local://{tmp_path}", ttl=600) as cluster, cluster.election("e").campaign():
    assert not [name for name in sys.modules if name.startswith(("opentelemetry", "prometheus"))]
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(
    ("owner", "step"), [(trace, "get_tracer_provider"), (ParentBased, "should_sample"), (Span, "end")]
)
def test_broken_tracing_affects_neither_campaigns_nor_handovers(spans, monkeypatch, caplog, owner, step):
    def fail(*_, **__):
        raise RuntimeError("broken tracing")

    monkeypatch.setattr(owner, step, fail)

    async def story(sim):
        lab = Lab(sim)
        async with lab.connect() as one, lab.connect() as two, asyncio.TaskGroup() as group:
            first = one.election("e", candidate="a")
            leading = group.create_task(first.run(lambda _: asyncio.Event().wait()))
            await asyncio.sleep(1)
            waiting = group.create_task(
                two.election("e", candidate="b").run(lambda _: asyncio.Event().wait())
            )
            await asyncio.sleep(1)
            assert (await first.handover("b")).ok
            assert (await first.leader()).candidate == "b"
            leading.cancel()
            waiting.cancel()

    simulate(story, seed=1)
    assert "broken tracing" in caplog.text
