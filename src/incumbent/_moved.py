"""Keeps old import paths and pickles working after their modules have moved. New code does not use them."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

RELEASED = {
    "leadership.roll": "leadership.reports.leader",
    "leadership.world": "leadership.support.environment",
    "recipes.key_router": "recipes.cache_ring.key_router",
    "runtime.tls": "net.tls",
}
"""Documented modules, and where they are now. Each has a stub for type checkers in the repository's `stubs` folder."""

PICKLED = {
    "leadership.control": "leadership.state.control",
    "leadership.history": "leadership.state.history",
    "leadership.outcome": "leadership.results",
    "leadership.preference": "leadership.campaign.preference",
    "leadership.rules.control": "leadership.state.control",
    "leadership.rules.explanation": "leadership.reports.explanation",
    "leadership.rules.history": "leadership.state.history",
    "leadership.rules.leader": "leadership.reports.leader",
    "leadership.rules.lease": "leadership.reasons",
    "leadership.rules.preference": "leadership.campaign.preference",
    "leadership.rules.scheduled": "leadership.reports.scheduled",
    "leadership.rules.summary": "leadership.reports.summary",
    "leadership.session.lease": "leadership.reasons",
    "leadership.tenure": "leadership.reasons",
    "leadership.view.control": "leadership.state.control",
    "leadership.view.explanation": "leadership.reports.explanation",
    "leadership.view.history": "leadership.state.history",
    "leadership.view.leader": "leadership.reports.leader",
    "leadership.why": "leadership.reports.explanation",
    "recipes.partition_table": "recipes.partitions.table",
    "recipes.slots": "recipes.cache_ring.slots",
}
"""Internal modules that defined public values. A pickle of such a value contains the module's name."""

RENAMED = {
    "leadership.control": {"Answer": "LeaderReply", "Ask": "LeaderRequest"},
    "leadership.outcome": {"Done": "ResultCode"},
    "leadership.roll": {"Present": "ElectionStatus"},
    "leadership.why": {"Finding": "StatementCode"},
    "leadership.world": {"World": "Environment"},
}

FOLDERS = ("leadership.rules", "leadership.session", "leadership.view", "runtime")
"""The folders of those modules that are gone."""

MOVED = RELEASED | PICKLED
PREFIX = "incumbent."


class MovedModules:
    """An import finder and loader. It comes last, so it only sees imports that would otherwise fail."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        old = name.removeprefix(PREFIX)
        is_package = old in FOLDERS
        if name.startswith(PREFIX) and (is_package or old in MOVED):
            return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]
        return None

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__.removeprefix(PREFIX)
        if old in MOVED:
            names = vars(import_module(PREFIX + MOVED[old]))
            vars(module).update({name: value for name, value in names.items() if not name.startswith("_")})
            vars(module).update({name: names[new] for name, new in RENAMED.get(old, {}).items()})


def install() -> None:
    sys.meta_path.append(MovedModules())
