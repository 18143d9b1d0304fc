"""The engine for incumbent's own cluster. A client names one or more of its members::

    cluster://127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003

Options: ``cluster=NAME`` refuses any other cluster; ``secret_file=FILE`` admits the client to elections that need a secret; ``insecure=1``
allows to send the secret to other hosts without TLS. Or this process runs one of the voters itself::

    cluster:///data/dir?cluster=app&node=a&peers=a@127.0.0.1:7001,b@127.0.0.1:7002,c@127.0.0.1:7003

Options: ``heartbeat_ms``; ``election_ms``, the least election timeout; and ``insecure=1``, which allows to listen beyond loopback without TLS.
The limits of ``incumbent serve``, such as ``stored_bytes_max``, are options too.
For both: ``tls_certificate``, ``tls_key`` and ``tls_ca``, three PEM files.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from incumbent.engines.api import Engine
from incumbent.engines.tls import TLS_OPTIONS, ClientTls
from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL
from incumbent.net.address import Address, address_of
from incumbent.net.tls import TlsFiles
lazy from incumbent.engines.cluster.remote import open_remote
lazy from incumbent.engines.cluster.voter_link import open_engine as start_voter
lazy from incumbent.node.limits import limits_from
lazy from incumbent.voter.config import VoterConfig, check_config, timing
lazy from incumbent.voter.transport.access import read_secret

# Repeats node.limits.SETTABLE_LIMITS, because the guardian imports this package and must stay small.
LIMIT_OPTIONS: Final = (
    "sessions_max", "stored_bytes_max", "watches_max", "snapshot_entries", "snapshot_bytes", "log_tail_entries",
    "history_changes", "history_bytes",
)  # fmt: skip
OPTIONS: Final = (
    "cluster", "node", "peers", "heartbeat_ms", "election_ms", "protocol", "insecure", *TLS_OPTIONS,
    *LIMIT_OPTIONS,
)  # fmt: skip
REMOTE_OPTIONS: Final = ("cluster", "secret_file", "insecure", *TLS_OPTIONS)
REMOTE_EXAMPLE: Final = "cluster://host:7001,host:7002,host:7003"
EXAMPLE: Final = "cluster:///data/dir?cluster=app&node=a&peers=a@host:7001,b@host:7002,c@host:7003"
REPLACE_WAIT_S: Final = 60.0
NS_PER_MS: Final = 1_000_000
COUNT_LIMIT_MAX: Final = 1_000_000_000
BYTE_LIMIT_MAX: Final = 1 << 40


@dataclass(frozen=True, slots=True)
class RemoteSettings:
    """How a client reaches a running cluster."""

    seeds: list[Address]
    cluster: str  # empty: any
    tls: TlsFiles | None
    secret_file: str | None
    insecure: bool

    def read_secrets(self) -> tuple[str, ...]:
        """Raises InvalidInput."""
        return () if self.secret_file is None else (read_secret(self.secret_file),)


async def connect(url: str) -> Engine:
    """With hosts in the URL: find the running cluster. Raises InvalidInput; EngineUnavailable if no member of a formed cluster answers;
    IdentityMismatch if it is another cluster.

    With a directory: start a voter there, and wait until its cluster is formed. At the first start of a cluster, that needs every
    voter. `close` stops the voter.

    Raises InvalidInput before anything is written, which names the part of the URL and the fix; IdentityMismatch if the directory is another
    node's; StorageCorrupt.
    """
    return await open_engine(read_settings(url))


async def open_engine(settings: RemoteSettings | VoterConfig) -> Engine:
    if isinstance(settings, RemoteSettings):
        return await open_remote(
            settings.seeds,
            settings.cluster,
            settings.tls,
            settings.read_secrets(),
            insecure=settings.insecure,
        )
    return await start_voter(settings)


def read_settings(url: str | EngineUrl) -> RemoteSettings | VoterConfig:
    """Raises InvalidInput."""
    parsed = read_url(url)
    return parse_remote(parsed) if parsed.hosts else parse(parsed)


def client_settings(settings: RemoteSettings | VoterConfig) -> RemoteSettings:
    """How a process reaches the cluster of a voter that it already runs."""
    if isinstance(settings, RemoteSettings):
        return settings
    seeds = [settings.peers[settings.node], *settings.peers.values()]
    return RemoteSettings(list(dict.fromkeys(seeds)), settings.cluster, settings.tls, None, settings.insecure)


def parse_remote(parsed: EngineUrl) -> RemoteSettings:
    """Raises InvalidInput."""
    parsed.allow_options(REMOTE_OPTIONS)
    if parsed.user is not None or parsed.password is not None:
        raise InvalidInput(
            "url", "contains a user name, but the built-in cluster has no users", f"use {REMOTE_EXAMPLE}"
        )
    if parsed.path.strip("/"):
        raise InvalidInput(
            "url",
            "contains both hosts and a directory",
            f"use {REMOTE_EXAMPLE}, or embed a voter with {EXAMPLE}",
        )
    seeds = [(host.name, host.port) for host in parsed.hosts if host.port is not None]
    if len(seeds) != len(parsed.hosts):
        raise InvalidInput("url", "contains a host without a port", f"use {REMOTE_EXAMPLE}")
    options = parsed.options
    return RemoteSettings(
        seeds, options.get("cluster", ""), _tls(parsed), options.get("secret_file"), _flag(parsed, "insecure")
    )


def parse(url: str | EngineUrl) -> VoterConfig:
    """The configuration of the voter that `url` describes. Raises InvalidInput."""
    parsed = read_url(url)
    parsed.allow_options(OPTIONS)
    if parsed.user is not None or parsed.password is not None:
        raise InvalidInput(
            "url", "contains a user name, but the built-in cluster has no users", f"use {EXAMPLE}"
        )
    if not parsed.path.startswith("/") or not parsed.path.strip("/") or "\0" in parsed.path:
        raise InvalidInput("url", "has no data directory", f"use {EXAMPLE}")
    for option in ("cluster", "node", "peers"):
        if not parsed.options.get(option):
            raise InvalidInput(option, "is missing", f"use {EXAMPLE}")
    config = VoterConfig(
        cluster=parsed.options["cluster"],
        node=parsed.options["node"],
        data_dir=Path(parsed.file_path),
        peers=_peers(parsed.options["peers"]),
        timing=timing(
            heartbeat_ns=_milliseconds(parsed, "heartbeat_ms"),
            election_ns=_milliseconds(parsed, "election_ms"),
        ),
        limits=limits_from({name: _limit(parsed, name) for name in LIMIT_OPTIONS if name in parsed.options}),
        protocol=parsed.options.get("protocol", DEFAULT_PROTOCOL),
        tls=_tls(parsed),
        insecure=_flag(parsed, "insecure"),
        replace_wait_s=REPLACE_WAIT_S,
    )
    check_config(config)
    return config


def _tls(url: EngineUrl) -> TlsFiles | None:
    tls = ClientTls.from_options(url.options)
    if tls is None:
        return None
    # Both sides show a certificate, so the system's authorities are never enough.
    files = TlsFiles.of(tls.certificate, tls.key, tls.ca or None)
    if files is None:
        raise InvalidInput(
            "tls_certificate", "is missing", "a cluster needs tls_certificate, tls_key and tls_ca"
        )
    return files


def _peers(text: str) -> dict[str, Address]:
    voters: dict[str, Address] = {}
    for peer in text.split(","):
        name, at, address = peer.strip().partition("@")
        if not (name and at):
            raise InvalidInput(
                "peers", f"{peer[:80]!r} is not a valid voter address", "specify each voter as name@host:port"
            )
        if name in voters:
            raise InvalidInput("peers", f"{name[:80]!r} is listed twice", "list each voter once")
        voters[name] = address_of("peers", address, needs_brackets=True)
    return voters


def _milliseconds(url: EngineUrl, option: str) -> int | None:
    text = url.options.get(option)
    if text is None:
        return None
    if not (text.isascii() and text.isdigit() and 0 < int(text[:10]) <= 60_000 and len(text) <= 10):
        raise InvalidInput(
            option, f"{text[:20]!r} is not a duration", "use a whole number of milliseconds from 1 to 60000"
        )
    return int(text) * NS_PER_MS


def _limit(url: EngineUrl, option: str) -> int:
    text = url.options[option]
    most = BYTE_LIMIT_MAX if "bytes" in option else COUNT_LIMIT_MAX
    if not (text.isascii() and text.isdigit() and len(text) <= 20 and 0 < int(text) <= most):
        raise InvalidInput(option, f"{text[:20]!r} is not a valid limit", f"use an integer from 1 to {most}")
    return int(text)


def _flag(url: EngineUrl, option: str) -> bool:
    text = url.options.get(option, "0")
    if text not in ("0", "1"):
        raise InvalidInput(option, f"{text[:20]!r} is not a valid boolean", "set it to 1, or omit it")
    return text == "1"
