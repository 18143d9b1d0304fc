"""The scenarios that 0.3.0 added to those of `outputs.py`: listings, the dashboard, metrics and spans."""

from __future__ import annotations

import asyncio
import json
from asyncio.subprocess import DEVNULL
from base64 import b64encode
from contextlib import asynccontextmanager, closing, suppress
from http.client import HTTPConnection
from operator import attrgetter
from pathlib import Path
from unittest import mock

import incumbent
from incumbent.engines import registry
from incumbent.recipes import Lock
from incumbent.server import recipes
from incumbent.server.http import StatusServer
from tests.releases import systems, workloads
from tests.releases.outputs import TIMEOUT, Facts, command
from tests.releases.processes import WAIT_S, background, free_address, held, is_listening, python, until

CREDENTIALS = "operator:0123456789abcdef"
HEADERS = {
    "Authorization": f"Basic {b64encode(CREDENTIALS.encode()).decode()}",
    "Content-Type": "application/json",
}
PAUSE = {"election": "idle", "verb": "pause", "reason": "upgrade"}
POSTGRESQL_SCHEMES = (
    "postgres", "postgresql+psycopg2", "postgresql+asyncpg", "db+postgresql", "sqla+postgresql", "postgis",
    "pgsql", "psql",
)  # fmt: skip
LIBPQ_PARAMETERS = ("host", "user", "password", "dbname", "sslmode")
URL_FORMS = {
    "places parameters schema role password.file": [
        *(f"{scheme}://me:secret@db:5433/app" for scheme in POSTGRESQL_SCHEMES),
        "postgresql://%2Fvar%2Frun%2Fpostgresql/app",
        "postgresql://db?user=me&password=secret&dbname=app&port=5433&ssl=true&pgbouncer=true",
        "postgresql://me@db/app?ssl=false&assume_role=owner&password_file=/run/password",
    ],
    "host port database user password namespace login.file": [
        *(f"{scheme}://me:secret@cache/1" for scheme in ("rediss", "valkey", "valkeys", "rediscache")),
        "redis://cache?db=1&username=me&password=secret&socket_timeout=5",
        "redis://cache?ssl=true&ssl_cert_reqs=none&password_file=/run/password",
    ],
    "database password sentinel.addresses sentinel.master_name": [
        "redis://:secret@s1,s2/1?master_name=jobs",
        "sentinel://:secret@s1/1;sentinel://:secret@s2/1?master_name=jobs",
        "redis+sentinel://:secret@s1,s2/jobs/1",
        "rediss+sentinel://:secret@s1,s2/jobs/1",
        "redis-sentinel://:secret@s1,s2/1?sentinelMasterId=jobs",
    ],
}
"""The URLs of other libraries, by the settings that they determine. They are only parsed."""


async def url_forms(directory):
    facts = {}
    for fields, urls in URL_FORMS.items():
        for url in urls:
            settings = registry.resolve(url).settings
            if hasattr(settings, "tls"):  # on PostgreSQL, it is among the parameters
                facts[f"{url} uses TLS"] = settings.tls is not None
            for field in fields.split():
                value = json.loads(json.dumps(attrgetter(field)(settings)))
                if field == "parameters":
                    value = {key: value[key] for key in LIBPQ_PARAMETERS if key in value}
                if value is not None:
                    facts[f"{url} sets {field}"] = value
    return facts


def request(address, path, body=None, headers=HEADERS):
    with closing(HTTPConnection(address, timeout=WAIT_S)) as connection:
        connection.request("GET" if body is None else "POST", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        content_type = response.headers.get_content_type()
        content = response.readline() if content_type == "text/event-stream" else response.read()
        return response.status, content_type, content.removeprefix(b"data: ")


class DashboardFacts(Facts):
    @asynccontextmanager
    async def serving(self, label, *words):
        self.address = free_address()
        async with python("-m", "incumbent", *words, "--listen", self.address, stdout=DEVNULL) as process:
            await until(lambda: is_listening(self.address) or process.returncode is not None)
            yield
        self[f"{label} exits on SIGTERM with"] = process.returncode

    async def request(self, label, *arguments):
        status, content_type, content = await asyncio.to_thread(request, self.address, *arguments)
        self[label] = [status, content_type]
        if content_type == "application/json":
            self.shape(f"{label} returns ", json.loads(content))

    async def event(self, query, is_complete):
        """The first event of a stream, once the dashboard has read enough."""

        async def complete():
            *_, content = await asyncio.to_thread(request, self.address, f"/api/events?{query}")
            event = json.loads(content)
            return event["status"]["as_of"] and is_complete(event["view"]) and event

        return await until(complete)


async def listings(directory):
    """The commands, endpoints and dashboard, on an engine with one system of each kind."""
    facts, url, credentials = DashboardFacts(), systems.engine(directory), Path(directory, "users")
    credentials.write_text(CREDENTIALS)
    credentials.chmod(0o600)
    details = {"standby/text": "standby", "topic": "partitions", "cache": "slots"}
    once_per = ("run", "--once-per", "1d", "--fenced", "--ttl", 30, url, "idle", "--", "true")
    for label in ("due", "not due"):
        await facts.process(f"run --once-per ({label})", *once_per)
    with suppress(RuntimeError):  # an election with a problem, and one to prune
        async with workloads.connect(url) as cluster:
            gone = cluster.election(workloads.ELECTION, candidate="gone", fenced=True)
            async with gone.campaign():
                raise RuntimeError
    async with held:
        cluster = await held.enter_async_context(workloads.connect(url))
        await cluster.election("paused").operations.pause(by="operator", why="upgrade")
        await held.enter_async_context(cluster.election("jobs", fenced=True).campaign(b"value"))
        await systems.serve_all_keys(directory, "cache")
        for start, nodes in ((systems.start_standby, "ab"), (systems.start_broker, "cd")):
            for node in nodes:
                await start(directory, node, free_address())
        await until(lambda: not any(systems.running[node].status().problem for node in "abcd"))
        for label, node in (("standby", "a"), ("partition logs", "c")):
            http = free_address()
            with StatusServer(recipes.pages(systems.running[node]), ("127.0.0.1", int(http.split(":")[1]))):
                await until(lambda http=http: asyncio.to_thread(_is_ready, http))
                await asyncio.to_thread(facts.endpoints, label, http, "/livez", "/readyz", "/metrics")
        await facts.command("list", "list", url, *TIMEOUT)
        for name, key in details.items():
            _, output = await command("status", url, name, "--json", *TIMEOUT)
            facts.shape(f"status prints .{key}", json.loads(output)[key])
        for label, node in (("unknown", "unknown"), ("running", "d")):
            await facts.command(f"remove ({label})", "remove", url, "topic", node, *TIMEOUT)
        async with facts.serving(
            "dashboard", "dashboard", url, "--credentials-file", credentials, "--allow-changes"
        ):
            await _dashboard(facts, details)
    await facts.command("prune (no prefix)", "prune", url, "--include-data", *TIMEOUT)
    for label, flags in {"prune --dry-run": ["--dry-run"], "prune": []}.items():
        await facts.command(label, "prune", url, "--older-than", 0, *flags, *TIMEOUT)
    return facts


def _is_ready(address):
    return request(address, "/readyz")[0] == 200


async def _dashboard(facts, details):
    for name, key in details.items():
        event = await facts.event(f"view=election&name={name}", lambda view, key=key: key in view)
        facts.shape(f"event of a data system .view.{key}", event["view"][key])
    for name in ("jobs", "idle"):
        event = await facts.event(f"view=election&name={name}", lambda view: view.get("terms"))
        facts.shape(f"event of the election {name} ", event)
    facts.shape("event of the overview ", await facts.event("q=jobs", lambda view: view["rows"]))
    for path in ("/", "/api/events", "/api/operations", "/unknown"):
        await facts.request(f"GET {path}", path)
    for label, (body, headers) in {
        "no credentials": (PAUSE, {"Content-Type": "application/json"}),
        "another host": (PAUSE, HEADERS | {"Host": "other.invalid"}),
        "another site": (PAUSE, HEADERS | {"Sec-Fetch-Site": "cross-site"}),
        "unknown election": (PAUSE | {"election": "unknown"}, HEADERS),
        "unknown verb": (PAUSE | {"verb": "unknown"}, HEADERS),
        **{
            verb: (PAUSE | {"verb": verb, "candidate": "absent"}, HEADERS)
            for verb in ("pause", "resume", "drain", "undrain", "handover")
        },
    }.items():
        await facts.request(f"POST /api/operations ({label})", "/api/operations", body, headers)
    event = await facts.event("view=election&name=idle", lambda view: view["operations"])
    facts.shape("event after an operation .view.operations", event["view"]["operations"])


async def web_demo(directory):
    """It is also a read-only dashboard, and one of the built-in cluster."""

    def has_voters(view):
        return [node.get("lag") is not None for node in view["nodes"]] == [True] * 3

    facts = DashboardFacts()
    async with facts.serving("demo --web", "demo", "--web"):
        event = await facts.event("view=voters", has_voters)
        facts.shape("event of the voters .view.nodes", event["view"]["nodes"])
        facts["event of the voters .view.findings"] = type(event["view"]["findings"]).__name__
        facts.shape("event of the demo .status.demo", event["status"]["demo"])
        await facts.request("GET /", "/")
        await facts.request("POST /api/operations (read-only)", "/api/operations", PAUSE)
    return facts


async def progress(directory):
    facts, history, page = Facts(), Path(directory, "history"), Path(directory, "timeline.html")
    common = {"election": "jobs", "candidate": "a", "process": "1@1", "token": 1}
    events = [
        {"event": "available", "time_ns": 1},
        {"event": "elected", "time_ns": 2, "deadline_ns": 9 * 10**9},
        {"event": "acting", "time_ns": 5 * 10**9},
        {"event": "ended", "time_ns": 6 * 10**9, "reason": "resigned"},
    ]
    history.write_text("".join(json.dumps(common | event) + "\n" for event in events))
    for bound in ("10s", "1s"):
        await facts.command(f"check --progress-within {bound}", "check", history, "--progress-within", bound)
    await facts.command("check --html", "check", history, "--html", page)
    facts["check --html writes a page"] = "<html" in page.read_text()
    return facts


async def monitoring(directory):
    """The collector's metrics and the spans, after a lock and a handover."""
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
    from prometheus_client import CollectorRegistry, generate_latest

    from incumbent.contrib.prometheus import instrument

    facts, url, metrics = Facts(), systems.engine(directory), CollectorRegistry()
    exporter, provider = InMemorySpanExporter(), TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))

    async def candidate(election):
        with suppress(incumbent.LeadershipLost):
            async with election.campaign() as term:
                await term.wait_handover()

    async def has_candidates(count):
        return len(await first.candidates()) == count

    with (
        mock.patch("opentelemetry.trace.get_tracer_provider", return_value=provider),
        closing(instrument(metrics)),
    ):
        async with workloads.connect(url) as one, workloads.connect(url) as two:
            async with Lock(one, "order", fenced=True).hold():
                pass
            first = one.election("jobs", candidate="a", fenced=True)
            async with background(candidate(first)):
                await until(lambda: metrics.get_sample_value("incumbent_leads", {"election": "jobs"}))
                async with background(candidate(two.election("jobs", candidate="b", fenced=True))):
                    await until(lambda: has_candidates(2))
                    assert (await first.handover("b", warm_s=WAIT_S, drain_s=WAIT_S)).ok
        lines = generate_latest(metrics).decode().splitlines()
    facts.metrics("collector", "\n".join(line for line in lines if "_created" not in line))  # the library's
    facts["collector labels locks"] = any('election="lock/*"' in line for line in lines)
    for span in exporter.get_finished_spans():
        facts.shape(f"span {span.name} has ", dict(span.attributes))
    return facts


async def job_ids(directory):
    """APScheduler's default ids, which job stores and the cell `last-ticks` contain."""
    from incumbent.contrib.apscheduler import BackgroundScheduler

    def add(argument, year):
        return scheduler.add_job("builtins:print", "cron", [argument], year=year).id

    scheduler = BackgroundScheduler(systems.engine(directory), "jobs", ttl=30, fenced=True, timezone="UTC")
    facts = {f"declared job {number}": add(number, 2101) for number in (1, 2)}
    scheduler.start()
    try:
        facts["added job"] = add("other arguments", 2101)
        facts["added job with another trigger"] = add("other arguments", 2102)
    finally:
        scheduler.shutdown()
    return facts


SCENARIOS = dict.fromkeys((url_forms, listings, web_demo, progress, monitoring, job_ids), "0.3.0")
