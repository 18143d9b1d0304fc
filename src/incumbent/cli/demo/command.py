"""Runs `incumbent demo`: reads the options, prints the report, and returns the exit code. Examples print their own."""

import argparse
import asyncio
import json
import os
import sys
import tempfile
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Final

from incumbent.cli.demo import ELECTIONS, EXAMPLES
from incumbent.demo.election.controls import NodeControls
from incumbent.demo.election.nodes import DemoFailed
from incumbent.demo.election.resource import ELECTION
from incumbent.demo.election.run import DemoReport, run_demo, running
from incumbent.demo.election.view import SilentView, TerminalView
from incumbent.errors import InvalidInput
from incumbent.leadership.connect import connect
from incumbent.net.address import is_loopback
from incumbent.system.clock import BoottimeClock
from incumbent.system.interrupt import run_interruptibly, run_until_stopped
lazy from incumbent.cli.dashboard.command import listen_address, require_extra, serve_dashboard
lazy from incumbent.dashboard.server import DashboardSettings

WEB_TTL_S: Final = 2.0
"""Long enough to watch a lease expire."""
WEB_S_MAX: Final = 3600.0
"""The web demo stops by itself, because its recorded history keeps growing."""


def demo(arguments: argparse.Namespace) -> int:
    """Run the demo, and print its report. Returns 0 if the verdict is clean, else 1.

    Raises InvalidInput before anything is started.
    """
    if arguments.listen is not None and not arguments.web:
        raise InvalidInput("--listen", "requires --web", "add --web, or remove --listen")
    if arguments.system != ELECTIONS:
        return _example(arguments)
    if arguments.url is not None:
        raise InvalidInput(
            "--url", "does not apply to the elections demo", "remove it; that demo starts its own three nodes"
        )
    if arguments.web:
        return _web(arguments)
    directory = None if arguments.keep is None else _new_directory(Path(arguments.keep).absolute())
    seed = int.from_bytes(os.urandom(4)) if arguments.seed is None else arguments.seed
    view = SilentView() if arguments.json else TerminalView()
    if not arguments.json and not BoottimeClock.counts_suspend:
        print(BoottimeClock().describe())
    try:
        report = run_interruptibly(run_demo(rounds=arguments.rounds, seed=seed, keep=directory, view=view))
    except DemoFailed as error:
        print(f"incumbent: the demo failed: {error}", file=sys.stderr)
        return 1
    print(json.dumps(report.as_json(), indent=1) if arguments.json else _summary(report))
    return 0 if report.clean else 1


def _web(arguments: argparse.Namespace) -> int:
    """Show the nodes on the dashboard, where the viewer injects the faults."""
    require_extra()
    listen = listen_address(arguments.listen or "0")
    if arguments.json:
        raise InvalidInput("--json", "cannot be combined with --web", "remove one of them")
    if not is_loopback(listen[0]):
        raise InvalidInput(
            "--listen", "is not a loopback address", "use 127.0.0.1; the demo runs only on this machine"
        )

    async def show(directory: Path) -> None:
        async with running(directory, SilentView(), WEB_TTL_S) as (nodes, _):
            url = "cluster://" + ",".join(f"127.0.0.1:{port}" for port in nodes.ports.values())
            with suppress(TimeoutError):
                async with asyncio.timeout(WEB_S_MAX):
                    settings, controls = DashboardSettings(listen=listen), NodeControls(nodes)
                    await serve_dashboard(url, settings, demo=controls, route=f"#/election?name={ELECTION}")

    with tempfile.TemporaryDirectory(prefix="incumbent-demo-") as temporary:
        run_until_stopped(show(_new_directory(Path(arguments.keep or temporary).absolute())))
    return 0


def _example(arguments: argparse.Namespace) -> int:
    for flag in ("json", "keep", "web"):
        if getattr(arguments, flag):
            raise InvalidInput(f"--{flag}", "applies only to the elections demo", "remove it")
    if arguments.url is not None:
        run_interruptibly(_reach(arguments.url))  # processes that cannot reach it would only be waited for
    given = {flag: getattr(arguments, flag) for flag in ("rounds", "url", "seed")}
    options = [f"--{flag}={value}" for flag, value in given.items() if value is not None]
    code: int = import_module(EXAMPLES[arguments.system]).main(options)
    return code


async def _reach(url: str) -> None:
    async with connect(url):
        pass


def _new_directory(path: Path) -> Path:
    try:
        path.mkdir(parents=True, exist_ok=True)
        if any(path.iterdir()):
            raise InvalidInput("--keep", f"{path} is not empty", "specify a new directory")
    except OSError as error:
        raise InvalidInput("--keep", f"{path}: {error.strerror}", "specify a new directory") from error
    return path


def _summary(report: DemoReport) -> str:
    judgement = report.judgement
    counts = (
        f"seed {report.seed}: {len(report.failovers)} failovers, {len(report.tokens)} leaderships, "
        f"{judgement.accepted} writes accepted, {judgement.refused} late writes rejected, {judgement.overlaps} overlaps"
    )
    lines = [
        counts,
        *(f"  {finding.fault}: {finding.explanation}" for finding in judgement.findings),
        *(f"  missing: {gap}" for gap in judgement.gaps),
        f"verdict: {judgement.verdict}" + ("" if report.clean else " (not clean)"),
    ]
    if report.kept is not None:
        lines.append(f"histories and logs are in {report.kept}")
    return "\n".join(lines)
