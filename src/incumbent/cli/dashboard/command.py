"""`incumbent dashboard`: reads the options, and connects the dashboard to what the other commands do."""

import argparse
import asyncio
import logging
import sys
from functools import partial
from importlib.util import find_spec
from typing import Any, Final

from incumbent.cli.dashboard.buttons import operate
from incumbent.cli.elections.command import engine_faults, open_engine
from incumbent.cli.options import find_url, parse_address
from incumbent.dashboard.feed import DemoControls, FeedSources
from incumbent.dashboard.reader import SharedReader
from incumbent.engines import registry
from incumbent.engines.cluster import REMOTE_EXAMPLE, RemoteSettings, parse_remote
from incumbent.engines.cluster.doctor import findings
from incumbent.engines.examination import Severity
from incumbent.errors import IncumbentError, InvalidInput, Unsupported
from incumbent.leadership.reports.explanation import StatementCode
from incumbent.leadership.support.engine_status import in_words
from incumbent.net.address import Address, show_address
from incumbent.net.tls import Tls
from incumbent.system.interrupt import run_until_stopped
from incumbent.voter.client.operator import NodeReport, Operator
lazy from incumbent.dashboard.security import read_credentials
lazy from incumbent.dashboard.server import DashboardSettings, serve

POLL_RATE: Final = 100
POLL_RATE_MAX: Final = 10_000
OPEN_TIMEOUT_S: Final = 10.0
VOTERS_TIMEOUT_S: Final = 10.0


def dashboard(arguments: argparse.Namespace) -> int:
    """Serve until SIGINT or SIGTERM. Raises IncumbentError."""
    require_extra()
    url = find_url(arguments.url)
    registry.check_url(url)
    if not 1 <= arguments.poll_rate <= POLL_RATE_MAX:
        raise InvalidInput(
            "--poll-rate", f"is {arguments.poll_rate}", f"use a value from 1 to {POLL_RATE_MAX}"
        )
    settings = DashboardSettings(
        listen=listen_address(arguments.listen),
        users={} if arguments.credentials_file is None else read_credentials(arguments.credentials_file),
        hosts=arguments.allow_host,
        operate=partial(operate, prefix=arguments.prefix) if arguments.allow_changes else None,
        tls_certificate=arguments.tls_certificate,
        tls_key=arguments.tls_key,
        insecure=arguments.insecure,
    )
    logging.basicConfig(stream=sys.stderr, format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger("incumbent.dashboard").setLevel(logging.INFO)  # noqa: TID251  - it logs each change
    run_until_stopped(serve_dashboard(url, settings, prefix=arguments.prefix, poll_rate=arguments.poll_rate))
    return 0


def require_extra() -> None:
    if not (find_spec("starlette") and find_spec("uvicorn")):
        raise Unsupported("the dashboard needs Starlette and uvicorn: pip install starlette uvicorn")


def listen_address(text: str) -> Address:
    """``[HOST:]PORT``. Port 0 means any free port."""
    host, _, port = text.rpartition(":")
    host = host or "127.0.0.1"
    if port == "0":
        return parse_address("--listen", f"{host}:1")[0], 0
    return parse_address("--listen", f"{host}:{port}")


async def serve_dashboard(
    url: str,
    settings: DashboardSettings,
    *,
    prefix: str = "",
    poll_rate: int = POLL_RATE,
    demo: DemoControls | None = None,
    route: str = "",
) -> None:
    async def examine() -> list[str]:
        return [statement.text for statement in await engine_faults(url)]

    resolved, voters = registry.resolve(url), None
    if resolved.scheme == "cluster" and resolved.parsed is not None:
        if not resolved.parsed.hosts:
            raise InvalidInput("URL", "would start a voter", f"list the running voters: {REMOTE_EXAMPLE}")
        voters = partial(_read_voters, parse_remote(resolved.parsed))
    opener = partial(open_engine, url, OPEN_TIMEOUT_S, read_only=settings.operate is None)
    expected = () if demo is None else (StatementCode.FAILING,)  # its viewer causes the failures
    await serve(
        SharedReader(opener, prefix, poll_rate, expected),
        FeedSources(engine=str(resolved), examine=examine, voters=voters, demo=demo),
        settings,
        lambda page: print(f"The dashboard is at {page}{route} (Ctrl-C stops it)", flush=True),
    )


async def _read_voters(remote: RemoteSettings) -> dict[str, Any]:
    """What `incumbent cluster status` and `incumbent doctor` show."""
    try:
        operator = Operator(
            remote.cluster,
            remote.seeds,
            asyncio.get_running_loop().time() + VOTERS_TIMEOUT_S,
            tls=None if remote.tls is None else Tls(remote.tls),
            secrets=remote.read_secrets(),
            insecure=remote.insecure,
        )
        async with asyncio.timeout_at(operator.deadline):
            reports = await operator.everyone()
    except (IncumbentError, TimeoutError) as error:
        return {
            "nodes": [],
            "findings": [{"tone": "problem", "text": f"The voters cannot be read: {in_words(error)}"}],
        }
    commit = max((one.get("commit", 0) for one in reports.values() if isinstance(one, dict)), default=0)
    return {
        "nodes": [_voter(name, report, commit) for name, report in reports.items()],
        "findings": [
            {"tone": "problem" if one.severity is Severity.FAULT else "warning", "text": one.words}
            for one in findings(reports)
        ],
    }


def _voter(name: str, report: NodeReport | str, commit: int) -> dict[str, Any]:
    if isinstance(report, str):
        return {"name": name, "problem": report}
    address = report["addresses"].get(name)
    return {
        "name": name,
        "state": report["state"] if "role" in report else "waiting for its cluster",
        "leads": report.get("state") == "leader",
        "lag": commit - report["applied"] if "applied" in report else None,
        "address": address and show_address(address),
        **{key: report.get(key) for key in ("role", "term", "applied", "version")},
    }
