"""Prepares the process trees of one supervisor: COMMAND's, and those of the commands beside it."""

import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import replace
from itertools import count

from incumbent.errors import Unsupported
from incumbent.guardian.tree_proofs import TreeProofs
from incumbent.run.command_tree import NS_PER_S, CommandTree
from incumbent.run.environment import RESPAWNED, callers_environment
from incumbent.run.options import RunOptions
from incumbent.run.orders import TreePlan
from incumbent.run.token_file import TOKEN_FILE, TokenFile
from incumbent.system.capabilities import why_no_run
from incumbent.system.cgroup import has_limits, own_cgroup
from incumbent.system.process import process_start_ticks


def own_start_ticks() -> int:
    """Return this process's start time. Raises Unsupported if a watchdog could not detect its death."""
    reason, ticks = why_no_run(), process_start_ticks(os.getpid())
    if reason or ticks is None:
        raise Unsupported(f"`incumbent run` needs Linux 5.3 or newer: {reason or '/proc cannot be read'}")
    return ticks


class Launcher:
    def __init__(self, options: RunOptions, token_file: TokenFile, inherited: Sequence[int]) -> None:
        """Raises Unsupported."""
        ticks = own_start_ticks()
        above = own_cgroup()
        self.proofs = TreeProofs(
            "" if above is None else str(above / f"incumbent-{os.getpid()}-{os.urandom(4).hex()}-")
        )
        self.token_file = token_file
        self._cgroup = above
        self._options = options
        self._environment = {**callers_environment(), TOKEN_FILE: str(token_file.path)}
        self._inherited = inherited
        self._ticks = ticks
        self._ids = count(1)

    async def command(self) -> CommandTree:
        """COMMAND, with standard input and the terminal."""
        options = self._options
        is_restarted = options.restart or RESPAWNED in os.environ
        plan = replace(
            self._plan("COMMAND", options.command, options.grace, options.stop_grace),
            lingers=options.is_job or not is_restarted,
            is_job=options.is_job,
            isolated=options.isolate,
            leftover=str(self.token_file.own or ""),
        )
        return await CommandTree.prepare(plan, self.proofs, inherited=self._inherited)

    async def beside(self, name: str, script: str, *, repeated: bool = False) -> CommandTree:
        """A line for the shell. What it prints is for the log, so that COMMAND's output stays clean."""
        plan = self._plan(f"the {name} command", ("sh", "-c", script), 0.0, self._options.grace)
        return await CommandTree.prepare(
            replace(plan, repeated=repeated),
            self.proofs,
            stdin=subprocess.DEVNULL,
            stdout=sys.stderr.fileno(),
        )

    def _plan(self, name: str, command: Sequence[str], grace_s: float, stop_grace_s: float) -> TreePlan:
        number = next(self._ids)
        return TreePlan(
            id=number,
            supervisor=os.getpid(),
            supervisor_ticks=self._ticks,
            name=f"{name} of {self._options.election}",
            command=list(command),
            environment=self._environment,
            cgroup=f"{self.proofs.cgroups}{number}" if self.proofs.cgroups else "",
            joins_cgroup=self._cgroup is not None and not has_limits(self._cgroup),
            grace_ns=round(grace_s * NS_PER_S),
            stop_grace_ns=round(stop_grace_s * NS_PER_S),
        )
