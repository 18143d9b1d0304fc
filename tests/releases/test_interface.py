"""Flags, settings, URL options, exit codes, JSON keys, endpoints and metrics of every release still work."""

from __future__ import annotations

import json
import re
import tomllib
from functools import partial

import pytest

from incumbent.engines import local
from incumbent.node import limits
from incumbent.server import terms
from tests.releases import outputs
from tests.releases.interface import differences, interface
from tests.releases.record import SCENARIOS
from tests.releases.trees import RECORDED, ROOT, released_tree, releases


def breaks(name, current, since="0.1.0"):
    recorded = (json.loads((RECORDED / version / f"{name}.json").read_text()) for version in releases(since))
    return sorted({difference for facts in recorded for difference in differences(facts, current)})


@pytest.mark.slow
async def test_flags_settings_and_url_options_are_unchanged(tmp_path):
    assert breaks("interface", await interface(tmp_path)) == []


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    "scenario",
    [pytest.param(each, marks=[pytest.mark.long] if each is outputs.tools else []) for each in SCENARIOS],
)
async def test_exit_codes_json_and_endpoints_are_unchanged(scenario, tmp_path):
    assert breaks(f"output-{scenario.__name__}", await scenario(tmp_path), SCENARIOS[scenario]) == []


@pytest.mark.slow
async def test_removed_option_and_changed_default_are_detected(tmp_path, monkeypatch):
    monkeypatch.setattr(local, "OPTIONS", set(local.OPTIONS) - {"busy_timeout"})
    monkeypatch.setattr(limits, "Limits", partial(limits.Limits, sessions_max=5))
    assert breaks("interface", await interface(tmp_path)) == [
        "local URL accepts busy_timeout: is gone",
        "serve default of sessions_max: was '20000', is '5'",
    ]


@pytest.mark.slow
async def test_changed_exit_code_json_key_and_route_are_detected(tmp_path, monkeypatch):
    def without_metrics(board):
        return {path: page for path, page in terms.pages(board).items() if path != "/metrics"}

    async def renaming(*words, command=outputs.command):
        code, output = await command(*words)
        return code, output.replace("token_text", "token_string")

    monkeypatch.setattr("incumbent.cli.EXIT_ERROR", 3)
    monkeypatch.setattr(outputs, "pages", without_metrics)
    monkeypatch.setattr(outputs, "command", renaming)
    assert set(breaks("output-elections", await outputs.elections(tmp_path))) >= {
        "invalid URL exits with: was 2, is 3",
        "leader prints .token_text: is gone",
        "leader metric incumbent_leads: is gone",
    }


@pytest.mark.slow
@pytest.mark.parametrize("version", releases())
def test_extras_of_a_release_still_exist(version):
    def extras(tree):
        return tomllib.loads((tree / "pyproject.toml").read_text())["project"]["optional-dependencies"].keys()

    assert extras(released_tree(version)) <= extras(ROOT)


def test_no_deprecation_announces_a_removal():
    announcement = re.compile(
        r"(next|later|future)\s+(release|version|one)\s+(will\s+)?(refuse|reject|remove)"
    )
    paths = [*ROOT.glob("src/**/*.py"), *ROOT.glob("docs/**/*.md")]
    assert [path for path in paths if announcement.search(path.read_text())] == []
