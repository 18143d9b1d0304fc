"""The settings of `incumbent serve`. Flags override environment variables, and these override the TOML file."""

from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from incumbent.cli.options import DEFAULT_CLUSTER, ENVIRONMENT_PREFIX
from incumbent.cli.serve import OPTIONS, TLS_OPTIONS
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.net.address import Address
from incumbent.net.tls import TlsFiles
from incumbent.node.limits import limits_from
from incumbent.run.toml_file import errors_in, read_toml
from incumbent.voter.config import VoterConfig, check_config, timing
from incumbent.voter.transport.access import AccessRule, parse_rules


@dataclass(frozen=True, slots=True)
class ServeSettings:
    voter: VoterConfig
    http: Address | None


def settings(
    file: str | None,
    environment: Mapping[str, str],
    flags: Mapping[str, Any],
    *,
    check_together: bool = False,
) -> ServeSettings:
    """Combine the three sources, and check every value. Raises InvalidInput, naming the key and its file.

    `check_together` also checks that the values fit each other. The voter does that too, but can't name the file.
    """
    in_file = {} if file is None else _of_file(file)
    overrides: dict[str, Any] = {}
    for option in OPTIONS:
        from_environment = environment.get(ENVIRONMENT_PREFIX + option.key.upper())
        if from_environment is not None:
            overrides[option.key] = from_environment
        if flags.get(option.key) is not None:
            overrides[option.key] = flags[option.key]
    elsewhere = set(overrides)
    if not {"heartbeat_ms", "election_ms"} & (in_file.keys() - elsewhere):
        elsewhere.add("timing")  # the field of an error about both
    with nullcontext() if file is None else errors_in(file, unless=elsewhere):
        found = _checked(in_file | overrides)
        if check_together:
            check_config(found.voter)
        return found


def _checked(said: Mapping[str, Any]) -> ServeSettings:
    for required in ("node", "data_dir"):
        if not said.get(required):
            raise InvalidInput(
                required,
                "is missing",
                f"pass --{required.replace('_', '-')} or set it in the configuration file",
            )
    values = {o.key: o.read(o.key, said[o.key]) for o in OPTIONS if o.key in said}
    voter = VoterConfig(
        cluster=values.get("cluster", DEFAULT_CLUSTER),
        node=values["node"],
        data_dir=Path(values["data_dir"]),
        peers=values.get("peers", {}),
        listen=values.get("listen"),
        advertise=values.get("advertise"),
        timing=timing(
            heartbeat_ns=values.get("heartbeat_ms"),
            election_ns=values.get("election_ms"),
            adaptive_ns=values.get("election_ms_max"),
        ),
        limits=limits_from(values),
        priority=values.get("priority", 0),
        protocol=values.get("protocol", DEFAULT_PROTOCOL),
        tls=TlsFiles.of(*(values.get(option.key) for option in TLS_OPTIONS)),
        allow=parse_rules(said.get("allow", [])),
        insecure=values.get("insecure", False),
    )
    return ServeSettings(voter, values.get("http"))


def read_rules(file: str) -> tuple[AccessRule, ...]:
    """The ``[[allow]]`` tables of a configuration file. Raises InvalidInput."""
    content = _of_file(file)
    with errors_in(file):
        return parse_rules(content.get("allow", []))


def _of_file(file: str) -> dict[str, Any]:
    content = read_toml("config", file)
    known = {option.key for option in OPTIONS} | {"allow"}
    for key in content:
        if key not in known:
            raise InvalidInput(key, f"is not a setting (in {file})", f"use one of {', '.join(sorted(known))}")
    return content
