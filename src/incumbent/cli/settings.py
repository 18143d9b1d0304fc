"""The settings of `incumbent serve`. Flags override environment variables, and these override the TOML file."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from incumbent.cli.options import DEFAULT_CLUSTER, ENVIRONMENT_PREFIX, OPTIONS, TLS_OPTIONS
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.net.address import Address
from incumbent.net.tls import TlsFiles
from incumbent.node.limits import limits_from
from incumbent.system.textfile import read_text
from incumbent.voter.config import VoterConfig, timing
from incumbent.voter.transport.access import AccessRule, parse_rules


@dataclass(frozen=True, slots=True)
class ServeSettings:
    voter: VoterConfig
    http: Address | None


def settings(file: str | None, environment: Mapping[str, str], flags: Mapping[str, Any]) -> ServeSettings:
    """Combine the three sources, and check every value. Raises InvalidInput, naming the field."""
    said = _of_file(file)
    for option in OPTIONS:
        from_environment = environment.get(ENVIRONMENT_PREFIX + option.key.upper())
        if from_environment is not None:
            said[option.key] = from_environment
        if flags.get(option.key) is not None:
            said[option.key] = flags[option.key]
    for required in ("node", "data_dir"):
        if not said.get(required):
            raise InvalidInput(
                required, "is missing", f"give --{required.replace('_', '-')} or write it in the file"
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
    return parse_rules(_of_file(file).get("allow", []))


CONFIG_BYTES_MAX: Final = 1024 * 1024


def _of_file(file: str | None) -> dict[str, Any]:
    if file is None:
        return {}
    try:
        content = tomllib.loads(read_text("config", file, bytes_max=CONFIG_BYTES_MAX))
    except ValueError as error:
        raise InvalidInput("config", f"{file} cannot be read: {error}", "give a TOML file") from error
    known = {option.key for option in OPTIONS} | {"allow"}
    for key in content:
        if key not in known:
            raise InvalidInput(
                key, f"is not a setting, but appears in {file}", f"use one of {', '.join(sorted(known))}"
            )
    return content
