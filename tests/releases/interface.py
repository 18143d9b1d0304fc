"""What the imported release accepts outside Python: commands, flags, settings, variables and URL options.

The result is a flat dictionary of facts. A later release may add facts, but not drop or change one.
"""

from __future__ import annotations

import argparse
import json
import os
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from operator import attrgetter
from pathlib import Path
from unittest import mock

from incumbent import cli
from incumbent.engines import etcd, kubernetes, registry
from incumbent.engines.url import EngineUrl
from incumbent.errors import InvalidInput
from tests.releases.processes import free_address

if find_spec("incumbent.cli.settings"):  # up to 0.3.0
    from incumbent.cli.options import OPTIONS
    from incumbent.cli.settings import settings
else:
    from incumbent.cli.serve import OPTIONS
    from incumbent.cli.serve.settings import settings

SETTING_FIELDS = {
    "heartbeat_ms": "timing.heartbeat_ns",
    "election_ms": "timing.election_timeout_min_ns",
    "election_ms_max": "timing.adaptive_max_ns",
    "log_tail_entries": "limits.replica.compaction_tail",
}
"""Settings whose field in the voter's configuration has another name."""


async def interface(directory):
    with mock.patch.dict(os.environ, clear=True):
        return dict(
            [
                *_commands(),
                *_variables(),
                *_settings(Path(directory)),
                *await _urls(directory),
                *await _url_defaults(directory),
            ]
        )


def differences(recorded, current):
    """A recorded None only requires that the fact is still present."""
    return [
        f"{fact}: was {old!r}, is {current[fact]!r}" if fact in current else f"{fact}: is gone"
        for fact, old in recorded.items()
        if fact not in current or old not in (None, current[fact])
    ]


def _parsers(name, parser):
    subcommands = [each for each in parser._actions if isinstance(each, argparse._SubParsersAction)]
    yield name, [each for each in parser._actions if each not in subcommands]
    for action in subcommands:
        for verb, subparser in action.choices.items():
            yield from _parsers(f"{name} {verb}", subparser)


def _commands():
    parsers = dict(_parsers("incumbent", cli.build_parser()))
    if find_spec("incumbent.contrib"):
        from incumbent.contrib.django.management.commands.lead import Command

        Command().add_arguments(lead := argparse.ArgumentParser())
        parsers |= _parsers("manage.py lead", lead)
    for name, actions in parsers.items():
        # Whether argparse marks a variadic argument as required depends on the Python version.
        required = [each for each in actions if each.required and each.nargs not in ("*", argparse.REMAINDER)]
        yield f"{name} requires", sorted((*each.option_strings, "argument")[0] for each in required)
        effective = _run_defaults() if name == "incumbent run" else None
        positional = [each for each in actions if not each.option_strings and each.help != argparse.SUPPRESS]
        labelled = [(f"argument {number}", each) for number, each in enumerate(positional, 1)]
        for label, action in labelled + [(flag, each) for each in actions for flag in each.option_strings]:
            yield f"{name} {label} values", 1 if action.nargs is None else action.nargs
            default = getattr(effective, action.dest, action.default)
            if action.option_strings and default not in (None, argparse.SUPPRESS):
                yield f"{name} {label} default", json.loads(json.dumps(default, default=str))
            yield from ((f"{name} {label} accepts {choice}", True) for choice in action.choices or ())


def _run_defaults():
    """`run` fills in its defaults after parsing."""
    from incumbent.run.options import RunOptions

    given = cli.build_parser().parse_args(["run", "URL", "job"], argparse.Namespace(program=["true"]))
    return RunOptions.of("URL", given)


def _variables():
    """The flags whose default follows the variable of the same name."""

    def defaults():
        parsers = _parsers("incumbent", cli.build_parser())
        return {
            (name, f"INCUMBENT_{each.dest.upper()}"): each.default for name, own in parsers for each in own
        }

    unset = defaults()
    with mock.patch.dict(os.environ, {variable: "1" for _, variable in unset}):
        changed = [key for key, default in defaults().items() if default != unset[key]]
    return [(f"{name} reads {variable}", True) for name, variable in changed]


def _settings(directory):
    """Each setting of `serve`: its default, and that the file and the variable act as the flag does."""
    file = directory / "serve.toml"

    def load(in_file, environment, flags):
        values = {"node": "a", "data_dir": "data"} | in_file
        file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items()))
        try:
            return settings(str(file), environment, flags)
        except InvalidInput as error:  # an invalid value also shows that the setting was read
            return str(error).replace(f" (in {file})", "")

    default = load({}, {}, {})
    for key in (option.key for option in OPTIONS):
        variable, by_flag = f"INCUMBENT_{key.upper()}", load({}, {}, {key: "1"})
        yield f"serve reads the key {key}", load({key: "1"}, {}, {}) == by_flag != default
        yield f"serve reads {variable}", load({}, {variable: "1"}, {}) == by_flag != default
        for field in (SETTING_FIELDS.get(key, key), f"limits.{key}"):
            with suppress(AttributeError):
                yield f"serve default of {key}", str(attrgetter(field)(default.voter))


class _Intercepted(Exception):
    """Stops `connect` at the check of the options, before it contacts a server."""


async def _urls(directory):
    urls = {scheme: f"{scheme}://{free_address()}" for scheme in registry.BUILT_IN}
    urls |= {"local": f"local://{directory}", "embedded cluster": f"cluster://{directory}"}
    urls["kubernetes"] = f"kubernetes://default?kubeconfig={directory}/missing"
    facts = []
    for name, url in urls.items():
        with mock.patch.object(EngineUrl, "allow_options", side_effect=_Intercepted) as check:
            with suppress(_Intercepted):
                await registry.connect(url)
            facts += [(f"{name} URL accepts {option}", True) for option in check.call_args.args[0]]
    return facts


async def _url_defaults(directory):
    """The default durations. Defaults that locate data, such as the schema, are covered by stored fixtures."""
    facts, seconds = [], EngineUrl.seconds

    def spy(url, option, default):
        facts.append((f"{url.scheme} URL default of {option}", default))
        return seconds(url, option, default)

    with mock.patch.object(EngineUrl, "seconds", spy):
        await (await registry.connect(f"local://{directory}/local")).close()
        etcd.parse("etcd://host")
        with suppress(InvalidInput):  # the options are parsed before the file is read
            kubernetes.parse(f"kubernetes://default?kubeconfig={directory}/missing")
        for engine, url in (("postgres", "postgresql://host/app"), ("redis", "redis://host?accept=advisory")):
            module = import_module(f"incumbent.engines.{engine}.settings")
            (getattr(module, f"{engine.title()}Settings", None) or module.Settings).parse(url)
    return facts
