"""Every Python name of every release still exists, with the same parameters, defaults and enum values."""

from __future__ import annotations

import json
import subprocess
import sys
from enum import StrEnum
from types import SimpleNamespace

import pytest
from packaging.version import Version

import incumbent
from incumbent import errors
from incumbent.engines import api, inputs
from tests.releases.names import breaks
from tests.releases.trees import RECORDED, released_env, released_tree, releases


def recorded(version, prefix=""):
    names = json.loads((RECORDED / version / "names.json").read_text())
    return {name: description for name, description in names.items() if name.startswith(prefix)}


@pytest.mark.slow
@pytest.mark.parametrize("version", releases())
def test_released_names_are_unchanged(version):
    assert breaks(recorded(version)) == []


def test_version_is_not_older_than_the_last_release():
    assert releases()[:8] == ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"]
    assert Version(incumbent.__version__) >= Version(releases()[-1])


@pytest.mark.parametrize(
    ("name", "version"),
    [
        ("ListingEngine", "0.3.0"),
        ("AnnouncingEngine", "0.3.0"),
        ("SkippingEngine", "0.6.0"),
        ("RetainingEngine", "0.6.0"),
        ("IndependentlyRenewingEngine", "0.6.0"),
        ("LossCountingEngine", "0.7.0"),
    ],
)
def test_engine_with_the_released_methods_implements_an_optional_protocol(name, version):
    """A further method would turn the feature off for existing engines, since `isinstance` detects it."""
    methods = {each.rpartition(".")[2]: print for each in recorded(version, f"{api.__name__}:{name}.")}
    assert methods
    assert isinstance(SimpleNamespace(**methods), getattr(api, name))


@pytest.mark.slow
def test_released_env_imports_the_old_source():
    command = [sys.executable, "-c", "import incumbent; print(incumbent.__file__)"]
    path = subprocess.check_output(command, env=released_env("0.1.0"), text=True)
    assert path.startswith(str(released_tree("0.1.0")))


def test_removed_name_is_detected(monkeypatch):
    monkeypatch.delattr(inputs, "check_beside")
    assert breaks(recorded("0.1.0", inputs.__name__)) == ["incumbent.engines.inputs:check_beside is gone"]


def test_changed_default_is_detected(monkeypatch):
    monkeypatch.setitem(incumbent.Cluster.election.__kwdefaults__, "fenced", True)
    assert breaks(recorded("0.1.0", "incumbent:Cluster")) == [
        "incumbent:Cluster.election changed the default of fenced from False to True"
    ]


@pytest.mark.parametrize(
    ("module", "name", "replacement", "fault"),
    [
        (inputs, "check_name", lambda name, field: None, "takes field in a different position"),
        (inputs, "check_name", lambda field, *, name: None, "takes name in a different position"),
        (inputs, "check_name", lambda field, text: None, "lost the parameter name"),
        (inputs, "check_name", lambda field, name, limit: None, "now requires limit"),
        (api, "NAME_BYTES_MAX", 1, "is lower than"),
        (errors, "SessionGone", type("SessionGone", (Exception,), {}), "is no longer a IncumbentError"),
        (errors, "InvalidInput", type("InvalidInput", (Exception,), {}), "InvalidInput.field is gone"),
        (incumbent, "Reason", StrEnum("Reason", {"RESIGNED": "quit"}), "lost RESIGNED = 'resigned'"),
    ],
)
def test_incompatible_change_is_detected(monkeypatch, module, name, replacement, fault):
    monkeypatch.setattr(module, name, replacement)
    assert fault in "\n".join(breaks(recorded("0.1.0", f"{module.__name__}:{name}")))


def test_new_optional_parameter_is_compatible(monkeypatch):
    monkeypatch.setattr(inputs, "check_name", lambda field, name, limit=1, **options: None)
    assert breaks(recorded("0.1.0", inputs.__name__)) == []
