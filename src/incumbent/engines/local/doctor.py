"""Examines a local directory for `incumbent doctor`: SQLite and the disk."""

import asyncio
import shutil
import sqlite3
from typing import Final

from incumbent.engines.api import TTL_MAX_S, TTL_MIN_S
from incumbent.engines.examination import Examination, Finding, Severity
from incumbent.engines.local import look, read_settings
from incumbent.engines.local.boot import this_boot
from incumbent.engines.local.directory import is_used, nearest, prepare_directory
from incumbent.system.clock import BoottimeClock

FREE_BYTES_LOW: Final = 100 * 1024 * 1024


async def examine(url: str) -> Examination:
    """Creates nothing. Raises what `connect` raises."""
    directory = read_settings(url).directory
    this_boot()
    if is_used(directory):
        await (await look(url)).close()
    else:
        await asyncio.to_thread(prepare_directory, directory, make=False)
    clock = BoottimeClock()
    findings: list[Finding] = []
    free = (await asyncio.to_thread(shutil.disk_usage, nearest(directory))).free
    if free < FREE_BYTES_LOW:
        findings.append(
            Finding(
                Severity.WARNING,
                "disk-nearly-full",
                f"only {free >> 20} MiB are free, and renewals fail when the disk is full; free some space",
            )
        )
    return Examination(
        server=f"SQLite {sqlite3.sqlite_version} in {directory}",
        ttl_min_s=TTL_MIN_S,
        ttl_max_s=TTL_MAX_S,
        clock=clock.describe().removeprefix("clock: "),
        findings=tuple(findings),
    )
