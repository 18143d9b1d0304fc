"""Keeps released import paths working after their modules have moved. New code does not use them."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED: dict[str, dict[str, str]] = {
    "incumbent.leadership.roll": {
        name: f"incumbent.leadership.rules.leader:{name}"
        for name in ("UNKNOWN", "Candidate", "Leader", "Unknown")
    },
    "incumbent.leadership.world": {"World": "incumbent.leadership.support.environment:Environment"},
    "incumbent.recipes.key_router": {"KeyRouter": "incumbent.recipes.cache_ring.key_router:KeyRouter"},
    "incumbent.runtime": {},
    "incumbent.runtime.tls": {"TlsFiles": "incumbent.net.tls:TlsFiles"},
}
"""For each old module, its names and where they are now."""


class MovedModules:
    """An import finder and loader. It comes last, so it only sees imports that would otherwise fail."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        if name not in MOVED:
            return None
        is_package = any(other.startswith(f"{name}.") for other in MOVED)
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        for name, home in MOVED[module.__name__].items():
            path, _, attribute = home.partition(":")
            setattr(module, name, getattr(import_module(path), attribute))


def install() -> None:
    sys.meta_path.append(MovedModules())
