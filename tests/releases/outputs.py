"""Runs the imported release's commands and endpoints, and notes exit codes, JSON keys and metrics.

Each scenario returns facts in the form of `interface.py`.
"""

from __future__ import annotations

import asyncio
import io
import json
import os
import re
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import AsyncExitStack, closing, redirect_stdout, suppress
from http.client import HTTPConnection
from pathlib import Path
from unittest import mock

import incumbent
from incumbent.cli import main
from incumbent.server.board import Board
from incumbent.server.http import StatusServer
from incumbent.server.terms import pages
from tests.releases.processes import WAIT_S, background, free_address, is_listening, python, until, voter

TIMEOUT = ("--timeout", WAIT_S)
VARIABLE_KEYS = re.compile(r"\.(dropped|followers)$")
"""What these contain depends on timing."""


async def command(*words):
    """Run a command in this process. Return its exit code and standard output."""

    def run():
        with redirect_stdout(io.StringIO()) as output:
            try:
                return main(list(map(str, words))), output.getvalue()
            except SystemExit as stop:
                return stop.code, output.getvalue()

    return await asyncio.to_thread(run)


async def write_flag():
    """`doctor` always measured writes in 0.1.0. Later releases do so with --write."""
    return ["--write"] if "--write" in (await command("doctor", "--help"))[1] else []


def get(address, path):
    with closing(HTTPConnection(address, timeout=WAIT_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.headers.get_content_type(), response.read().decode()


class Facts(dict):
    async def command(self, label, *words):
        self.note(label, *await command(*words, "--json"))

    async def process(self, label, *words):
        async with python("-m", "incumbent", *words, stdin=DEVNULL, stdout=PIPE) as process:
            output, _ = await process.communicate()
        self.note(label, process.returncode, output)

    def note(self, label, code, output):
        self[f"{label} exits with"] = code
        if output:
            self.shape(f"{label} prints ", json.loads(output))

    def shape(self, path, value):
        kind = "number" if type(value) in (int, float) else type(value).__name__
        if value is None:
            self.setdefault(path, None)
            return
        self[path] = kind
        if path.endswith((" .code", " .verdict", " .ok")):  # scripts branch on these values
            self[path] = value
        elif isinstance(value, dict) and not VARIABLE_KEYS.search(path):
            for key, each in value.items():
                self.shape(f"{path}.{key}", each)
        elif isinstance(value, list) and not VARIABLE_KEYS.search(path):
            for each in value:
                self.shape(f"{path}[]", each)

    def endpoints(self, label, address, *paths):
        for path in paths:
            status, content_type, body = get(address, path)
            self[f"{label} GET {path}"] = [status, content_type]
            if content_type == "application/json":
                self.shape(f"{label} GET {path} returns ", json.loads(body))
            self.metrics(label, body)

    def metrics(self, label, body):
        for name, kind in re.findall(r"^# TYPE (\w+) (\w+)$", body, re.MULTILINE):
            self[f"{label} metric {name}"] = kind
        for name, labels in re.findall(r"^(\w+)\{(.*)\}", body, re.MULTILINE):
            if not name.endswith(("refused_total", "dropped_total")):  # no samples in a quiet run
                self[f"{label} metric {name} labels"] = sorted(re.findall(r'(\w+)="', labels))


async def elections(directory):
    facts, url, board, http = Facts(), f"local://{directory}/elections", Board(), free_address()
    events = []

    def listener(event):
        board(event)
        events.append(event.kind)

    async def run(label, *arguments):
        await facts.command(label, label.split()[0], url, "jobs", *arguments, *TIMEOUT)

    async def candidate(name):
        async with incumbent.connect(url, ttl=30, guardian=False) as cluster:
            own = cluster.election("jobs", candidate=name, fenced=True, listener=listener)
            while True:
                with suppress(incumbent.LeadershipLost):
                    async with own.campaign(b"value") as term:
                        await term.wait_handover()

    async def settled(terms, candidates):
        history = await election.operations.history()
        ended = len(history) >= terms and all(record.gap_ms is not None for record in history[1:])
        ends = events.count("lost") + events.count("released")
        delivered = events.count("elected") >= terms and ends >= terms - 1
        return ended and delivered and len(await election.candidates()) == candidates

    async with AsyncExitStack() as stack:
        stack.enter_context(StatusServer(pages(board), ("127.0.0.1", int(http.partition(":")[2]))))
        election = (await stack.enter_async_context(incumbent.connect(url, ttl=30, guardian=False))).election(
            "jobs"
        )
        for verb in ("leader", "status", "resign", "why"):
            await run(f"{verb} (no leader)")
        await run("evict (unknown)", "a")
        facts.endpoints("follower", http, "/livez", "/leader", "/leader/jobs", "/unknown")
        for count, name in enumerate("ab", 1):
            await stack.enter_async_context(background(candidate(name)))
            await until(lambda count=count: settled(1, count))
        await run("handover", "--to", "b", "--warm", 20, "--drain", 20)
        await until(lambda: settled(2, 2))
        facts.endpoints("leader", http, "/livez", "/leader", "/leader/jobs", "/leader/other", "/metrics")
        await run("pause", "--why", "upgrade")
        await run("drain", "c")
        for verb in ("leader", "status", "candidates", "history", "why", "resume"):
            await run(verb)
        await run("undrain", "c")
        Path(directory, "url").write_text(url)
        await facts.command("leader @FILE", "leader", f"@{directory}/url", "jobs")
        with mock.patch.dict(os.environ, INCUMBENT_URL=url):
            await facts.command("leader with INCUMBENT_URL", "leader", "jobs")
        await run("resign")
        await until(lambda: settled(3, 2))
        await run("anoint", "b")
    await facts.command("invalid URL", "leader", "nothing://", "jobs")
    await facts.command("unknown command", "nothing")
    return facts


async def cluster(directory):
    facts, http = Facts(), free_address()
    a, b, replacement = (free_address() for _ in range(3))
    secret, config = Path(directory, "secret"), Path(directory, "voter.toml")
    secret.write_text("0123456789abcdef")
    secret.chmod(0o600)
    config.write_text(
        f'election_ms = 2000\n[[allow]]\noperator = true\nsecret_file = "{secret}"\n'
        f'[[allow]]\nelection = "jobs"\nnames = ["app"]\nsecret_file = "{secret}"\n'
    )
    env = os.environ | {"INCUMBENT_CONFIG": str(config)}

    async def run(verb, *arguments):
        endpoints = () if verb in ("init", "restore") else ("--endpoints", a)
        options = (*endpoints, "--secret-file", secret, *TIMEOUT)
        await facts.command(f"cluster {verb}", "cluster", verb, *arguments, *options)

    async with (
        voter("a", f"{directory}/a", a, "--http", http, env=env),
        voter("b", f"{directory}/replacement", replacement, env=env),
    ):
        await run("init", f"a={a}")
        await until(lambda: is_listening(http) and get(http, "/leader")[0] == get(http, "/readyz")[0] == 200)
        await run("status")
        await run("digest")
        await run("snapshot", f"{directory}/backup")
        await facts.command("no secret", "cluster", "snapshot", f"{directory}/denied", "--endpoints", a)
        facts.endpoints("voter", http, "/livez", "/readyz", "/leader", "/metrics")
        await facts.command("doctor", "doctor", f"cluster://{a}?secret_file={secret}", *await write_flag())
        async with voter("b", f"{directory}/b", b, env=env):
            await run("add", f"b={b}")
            await run("promote", "b")
            await run("transfer", "a")
            await run("demote", "b")
        await run("replace", f"b={replacement}")
        await run("remove", "b")
    await run("restore", f"{directory}/backup", "--node", "a", "--data-dir", f"{directory}/restored")
    return facts


async def tools(directory):
    from incumbent.testing.kubernetes import KubernetesFake

    facts = Facts()

    def event(kind, token, time_ns, **fields):
        common = {"election": "jobs", "candidate": f"c{token}", "process": f"{token}@1", "token": token}
        return json.dumps({"event": kind, "time_ns": time_ns} | common | fields)

    start, end = event("elected", 1, 10, deadline_ns=90), event("ended", 1, 50, reason="resigned")
    overlap = event("elected", 2, 20, deadline_ns=90)
    for verdict, lines in {"ok": [start, end], "violated": [start, overlap, end], "unknown": [end]}.items():
        Path(directory, verdict).write_text("\n".join(lines) + "\n")
        await facts.command(f"check ({verdict})", "check", Path(directory, verdict))
    async with KubernetesFake() as fake:
        url = f"kubernetes://default?kubeconfig={fake.kubeconfig(Path(directory, 'kubeconfig'))}"
        await facts.command("engine bump", "engine", "bump", url)
    await facts.process("simulate", "simulate", "--seed", 1, "--events", 500, "--jobs", 1, "--json")
    await facts.process("demo", "demo", "--rounds", 1, "--seed", 1, "--json")
    return facts


async def administration(directory):
    facts, rules = Facts(), Path(directory, "rules.toml")
    await facts.command("certificates", "certificates", f"{directory}/tls", "--voter", "a", "--client", "app")
    facts |= {f"certificates writes {path.name}": True for path in Path(directory, "tls").iterdir()}
    rules.write_text('[[allow]]\nelection = "jobs"\nnames = ["app"]\n')
    for election in ("jobs", "other"):
        await facts.command(f"cluster rules ({election})", "cluster", "rules", rules, "--election", election)
    for shell in ("bash", "zsh", "fish"):
        facts[f"completion {shell} exits with"], _ = await command("completion", shell)
    return facts


async def run(directory):
    facts, url, http = Facts(), f"local://{directory}/elections", free_address()
    token = 'test "$INCUMBENT_TOKEN" -gt 0 && test "$(cat "$INCUMBENT_TOKEN_FILE")" = "$INCUMBENT_TOKEN"'
    config = Path(directory, "run.toml")
    config.write_text(f"""
        url = "{url}"
        [elections.service]
        command = ["sleep", "600"]
        candidate = "a"
        fenced = true
        grace = "500ms"
        health = "true"
        health_start = 30
        http = "{http}"
        isolate = false
        priority = 1
        quiet = true
        restart = true
        standby = "sleep 600"
        stop_grace = 5
        token_file = "{directory}/token"
        ttl = 30
    """)
    for label, program in {
        "token variables": ["sh", "-c", f"{token} && exit 7"],
        "killed": ["sh", "-c", "kill -9 $$"],
        "not executable": [config],
        "not found": [f"{directory}/missing"],
    }.items():
        await facts.process(f"run ({label})", "run", "--fenced", "--ttl", 30, url, "job", "--", *program)
    await facts.process("run (invalid URL)", "run", "nothing://", "job", "--", "true")
    async with python("-m", "incumbent", "run", "--config", config, stdin=DEVNULL):
        await until(lambda: is_listening(http) and get(http, "/leader")[0] == get(http, "/ready")[0] == 200)
        facts.endpoints("run", http, "/livez", "/ready", "/leader", "/leader/service", "/metrics")
        await facts.process("run (not elected)", "run", "--wait", 0, url, "service", "--", "true")
    return facts


SCENARIOS = {elections: "0.1.0", cluster: "0.1.0", tools: "0.1.0", administration: "0.2.0", run: "0.2.0"}
"""Each with the first release that can run it."""
