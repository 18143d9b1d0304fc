"""The scenarios that 0.5.0 added to those of `outputs.py`: shards, moves, waiting drains, limits and certificates."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

from incumbent.engines import registry
from incumbent.server import recipes
from incumbent.server.http import StatusServer
from tests.releases import extensions, failures, systems
from tests.releases.outputs import TIMEOUT, Facts, command, get
from tests.releases.processes import WAIT_S, free_address, held, is_listening, until, voter, worker
from tests.releases.stores import STORES

CLOUD_SQL = "cloudsql/project:region:instance"


async def shards(directory):
    facts, standby, http = Facts(), (systems.engine(directory), "standby/keyed"), free_address()
    addresses = [free_address(), free_address()]

    def is_settled():
        """Each node leads the shards that prefer it."""
        statuses = [systems.running[node].status() for node in "ab"]
        return [(each.problem, each.active_shards) for each in statuses] == [("", 2), ("", 1)]

    async with held:
        for node, address in zip("ab", addresses, strict=True):
            await extensions.start_sharded(directory, node, address)
        await extensions.send_keyed(addresses, "a")
        await until(is_settled)
        with StatusServer(recipes.pages(systems.running["a"]), ("127.0.0.1", int(http.split(":")[1]))):
            await until(lambda: asyncio.to_thread(lambda: get(http, "/readyz")[0] == 200))
            await asyncio.to_thread(facts.endpoints, "node", http, "/livez", "/readyz", "/metrics")
        for verb in ("leader", "candidates"):
            await facts.command(verb, verb, *standby, *TIMEOUT)
        statuses = (await failures.printed("status", *standby))["shards"]
        facts["status prints the shards"] = [each["election"] for each in statuses]
        facts.shape("status prints .shards[].standby", statuses[0]["standby"])
        await facts.command("drain --wait", "drain", *standby, "a", "--wait", WAIT_S, *TIMEOUT)
        await facts.command("undrain", "undrain", *standby, "a", *TIMEOUT)
    return facts


async def recovery(directory):
    """A bump after a move, a restore from a voter's directory, and a drain of a leader that doesn't stop."""
    facts, url, above = Facts(), systems.engine(directory), ("--above", extensions.TOKENS_ABOVE)
    await facts.command("engine bump --above (local)", "engine", "bump", url, *above)
    async with STORES["raft"](Path(directory)) as cluster:
        await facts.command("engine bump (cluster)", "engine", "bump", cluster)
        await facts.command("engine bump --above (cluster)", "engine", "bump", cluster, *above)
    target = ("--node", "a", "--data-dir", f"{directory}/restored")
    await facts.command("cluster restore DIRECTORY", "cluster", "restore", f"{directory}/data", *target)
    async with failures.leader(url, "stuck"):
        await failures.until_stuck(url, "stuck")
        for flag in ("--timeout", "--wait"):
            code, output = await command("drain", url, "stuck", "a", flag, 3, "--json")
            facts.note(f"drain {flag} (stuck)", code, output)
            facts[f"drain {flag} (stuck) has stopped"] = json.loads(output)["stopped"]
    await facts.command("drain --wait (stopped)", "drain", url, "other", "a", "--wait", WAIT_S, *TIMEOUT)
    return facts


async def limits(directory):
    """A server's connection limit, and the expiry of a voter's certificate."""
    facts, address, http = Facts(), free_address(), free_address()
    async with STORES["redis"](Path(directory)) as url:
        report = json.loads((await command("doctor", url, "--json"))[1])
    facts.shape("doctor prints .connection_limit", report["connection_limit"])

    def tls(name):
        files = {"certificate": f"{name}.pem", "key": f"{name}.key", "ca": "ca.pem"}
        return [f"--tls-{flag}={directory}/tls/{file}" for flag, file in files.items()]

    await command("certificates", f"{directory}/tls", "--voter", "a", "--client", "app")
    async with voter("a", f"{directory}/a", address, "--peers", f"a={address}", "--http", http, *tls("a")):
        await until(lambda: is_listening(http) and get(http, "/readyz")[0] == 200)
        lines = get(http, "/metrics")[2].splitlines()
        facts.metrics("voter", "\n".join(line for line in lines if "certificate" in line))
        # In this process, the client's certificate would show in the metrics of later tests.
        async with worker() as call:
            status = await call(failures.printed, "cluster", "status", "--endpoints", address, *tls("app"))
    facts.shape(
        "cluster status prints .nodes.a.certificate_expires", status["nodes"]["a"]["certificate_expires"]
    )
    return facts


async def settings(directory):
    """Cloud SQL's URLs, which are only parsed, and Django's INCUMBENT_TTL."""
    facts = {}
    for slashes in ("/", "//"):
        url = f"postgres://me:secret@{slashes}{CLOUD_SQL}/app"
        parsed = registry.resolve(url).settings
        facts[f"{url} sets"] = [parsed.parameters["host"], parsed.parameters["dbname"]]
        url = f"mysql://me:secret@{slashes}{CLOUD_SQL}/app"
        parsed = registry.resolve(url).settings.completed()
        facts[f"{url} sets"] = [parsed.hosts[0].name, parsed.database]
    async with worker() as call:  # a process can configure Django only once
        facts["INCUMBENT_TTL = '1000s' gives a lease of about"] = await call(_django_lease_s, directory)
    return facts


def _django_lease_s(directory):
    from django.conf import settings

    from incumbent.contrib.django import cluster
    from incumbent.recipes import Lock

    settings.configure(INCUMBENT_URL=systems.engine(directory), INCUMBENT_TTL="1000s")
    with Lock(cluster, "order").hold() as term:
        return round(term.remaining(), -3)


SCENARIOS = dict.fromkeys((shards, recovery, limits, settings), "0.5.0")
