"""The configuration of a voter, and its checks. They run before anything is written."""

import errno
import os
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import Final

from incumbent.consensus.api import Timing
from incumbent.consensus.protocols import protocol_named
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL, DiskId, make_node_id
from incumbent.net.address import PORT_MAX, Address, is_loopback, show_address
from incumbent.net.tls import TlsFiles
from incumbent.node.limits import Limits
from incumbent.text import get_logger
from incumbent.voter.transport.access import AccessRule

logger: Final = get_logger("incumbent")

VOTERS_MAX: Final = 7
NAME_CHARACTERS_MAX: Final = 64
BACKLOG: Final = 1024
"""The number of connections that wait in the kernel until they are accepted. Beyond it, the client's system tries again after a second."""
COMMIT_DELAY_NS: Final = 1_000_000
"""How long a busy leader can delay the news of a commit, to send it together with the next entries."""
HEARTBEAT_NS: Final = 50_000_000
ELECTION_NS: Final = 300_000_000
HEARTBEATS_PER_ELECTION_TIMEOUT_MIN: Final = 2


def timing(
    *, heartbeat_ns: int | None = None, election_ns: int | None = None, adaptive_ns: int | None = None
) -> Timing:
    """The timing of a real cluster. The greatest election timeout is 1.5 times the least one. A wider range would only delay elections: two
    voters that begin at the same time settle it in the pre-vote, which costs one round trip. `adaptive_ns`: how far the least timeout may grow
    with the measured round trips."""
    least_ns = ELECTION_NS if election_ns is None else election_ns
    return Timing(
        heartbeat_ns=HEARTBEAT_NS if heartbeat_ns is None else heartbeat_ns,
        election_timeout_min_ns=least_ns,
        election_timeout_max_ns=least_ns + least_ns // 2,
        adaptive_max_ns=0 if adaptive_ns is None else adaptive_ns,
        ranked=True,
        commit_delay_ns=COMMIT_DELAY_NS,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class VoterConfig:
    cluster: str
    node: str
    data_dir: Path
    peers: Mapping[str, Address] = field(default_factory=dict)
    """The address of every voter by name, this one included. The cluster forms once all of them are connected. If empty, an operator forms
    the cluster or adds this node."""
    listen: Address | None = None
    """The address to bind, if it differs from this node's address among the peers."""
    advertise: Address | None = None
    """This node's address for the others, if it is not among the peers and differs from `listen`."""
    timing: Timing = field(default_factory=timing)
    limits: Limits = field(default_factory=Limits)
    priority: int = 0
    """Among voters with the complete log, the one with the highest priority should lead."""
    protocol: str = DEFAULT_PROTOCOL
    """The consensus protocol, the same on every node (see `consensus.protocols`)."""
    tls: TlsFiles | None = None
    """With these files, every connection of this node uses mutual TLS (see `tls`)."""
    allow: tuple[AccessRule, ...] = ()
    """Which clients may use which elections (see `access`). Configure the same rules on every node."""
    insecure: bool = False
    """Without TLS, allows listening beyond loopback, and `allow`."""
    replace_wait_s: float = 0.0
    """How long an empty node that its peers reject waits for an operator, before it fails."""

    @property
    def listen_address(self) -> Address:
        return self.listen if self.listen is not None else self.own_address

    @property
    def own_address(self) -> Address:
        """This node's address for the others."""
        if self.node in self.peers:
            return self.peers[self.node]
        address = self.advertise if self.advertise is not None else self.listen
        assert address is not None
        return address


def check_config(config: VoterConfig) -> None:
    """Raises InvalidInput, which names the field and the fix. Writes nothing."""
    _check_name("cluster", config.cluster)
    _check_name("node", config.node)
    protocol_named(config.protocol)
    if len(config.peers) > VOTERS_MAX:
        raise InvalidInput(
            "peers", f"lists {len(config.peers)} voters", f"list 1 to {VOTERS_MAX}, preferably 3 or 5"
        )
    if not config.peers and config.listen is None:
        raise InvalidInput(
            "listen", "is missing, and there are no peers", "set it to the host:port to listen on"
        )
    if config.peers and config.node not in config.peers:
        raise InvalidInput(
            "peers", f"does not include this node, {config.node!r}", "list every voter, including this one"
        )
    for name, address in config.peers.items():
        _check_name("peers", name)
        _check_address("peers", address)
    if len(set(config.peers.values())) != len(config.peers):
        raise InvalidInput("peers", "two voters have the same address", "use a different address for each")
    _check_address("listen", config.listen_address)
    if config.advertise is not None:
        _check_address("advertise", config.advertise)
    if config.tls is None and not config.insecure and not is_loopback(config.listen_address[0]):
        raise InvalidInput(
            "listen",
            f"{show_address(config.listen_address)} is not a loopback address, and TLS is not configured",
            "set tls_certificate, tls_key and tls_ca, listen on 127.0.0.1, or set insecure if you trust every host on the network",
        )
    if config.tls is None and not config.insecure and config.allow:
        raise InvalidInput(
            "allow",
            "rules need TLS, or a client can bypass them by posing as a node",
            "set tls_certificate, tls_key and tls_ca, or set insecure if you trust every client",
        )
    _check_timing(config.timing)


def warn_of_own_address(config: VoterConfig) -> None:
    """Warn if the others probably can't reach this node at the address that it sends them. A proxy can make it right."""
    if problem := _own_address_problem(config):
        address = show_address(config.own_address)
        logger.warning("node=%s advertises %s to other nodes and clients, %s", config.node, address, problem)


def _own_address_problem(config: VoterConfig) -> str | None:
    own = config.own_address
    listen = config.listen_address
    if _is_wildcard(own[0]):
        setting = "its entry in peers" if config.peers else "advertise"
        return f"but other hosts can't connect to a wildcard address; set {setting} to an address that they can reach"
    if config.advertise not in (None, own):
        return "because its entry in peers overrides advertise; set both to the same address"
    if config.advertise is None and _leads_elsewhere(own, listen):
        return (
            f"but listens on {show_address(listen)}; if the node has moved, correct its entry in peers, and if that "
            "address is forwarded to it, set advertise to the same address"
        )
    return None


def _leads_elsewhere(address: Address, listen: Address) -> bool:
    """Whether a connection to `address` misses a socket at `listen`. Host names aren't looked up, so they may match."""
    if address[1] != listen[1]:
        return True
    target = _as_ip(address[0])
    bound = _as_ip(listen[0])
    if target is None or bound is None:
        return False
    return not _is_of_this_host(target) if bound.is_unspecified else target != bound


def _as_ip(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None


def _is_wildcard(host: str) -> bool:
    address = _as_ip(host)
    return address is not None and address.is_unspecified


def _is_of_this_host(address: IPv4Address | IPv6Address) -> bool:
    """Only a local address can be bound. Nothing is sent."""
    family = socket.AF_INET6 if isinstance(address, IPv6Address) else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.bind((str(address), 0))
    except OSError as error:
        return error.errno != errno.EADDRNOTAVAIL
    return True


def bind(address: Address) -> socket.socket:
    """A listening socket. Raises InvalidInput if the address cannot be bound."""
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    try:
        return socket.create_server(address, family=family, backlog=BACKLOG)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise InvalidInput(
                "listen",
                f"{show_address(address)} is in use",
                "stop the process that listens there, or choose another port",
            ) from error
        reason = os.strerror(error.errno) if error.errno is not None and error.errno > 0 else str(error)
        raise InvalidInput(
            "listen", f"{show_address(address)} cannot be bound: {reason}", "use an address of this host"
        ) from error


def _check_name(what: str, name: str) -> None:
    try:
        make_node_id(name, DiskId(""))
    except InvalidInput as error:
        raise InvalidInput(what, f"{name[:NAME_CHARACTERS_MAX]!r} is not a name", error.fix) from None
    if len(name) > NAME_CHARACTERS_MAX:
        raise InvalidInput(what, f"a name has {len(name)} characters", f"use at most {NAME_CHARACTERS_MAX}")


def _check_address(what: str, address: Address) -> None:
    host, port = address
    if not host or not 1 <= port <= PORT_MAX:
        raise InvalidInput(
            what,
            f"{show_address(address)} is not an address",
            f"use host:port, with a port from 1 to {PORT_MAX}",
        )


def _check_timing(timing: Timing) -> None:
    least = HEARTBEATS_PER_ELECTION_TIMEOUT_MIN * timing.heartbeat_ns
    if not 0 < least <= timing.election_timeout_min_ns < timing.election_timeout_max_ns:
        raise InvalidInput(
            "timing",
            f"a heartbeat of {timing.heartbeat_ns / 1e6:g} ms does not suit an election timeout of "
            f"{timing.election_timeout_min_ns / 1e6:g} to {timing.election_timeout_max_ns / 1e6:g} ms",
            "make the shortest timeout (election_ms) at least twice heartbeat_ms, and shorter than the longest",
        )
    if 0 < timing.adaptive_max_ns <= timing.election_timeout_min_ns:
        raise InvalidInput(
            "election_ms_max",
            f"{timing.adaptive_max_ns / 1e6:g} ms is not longer than the shortest election timeout",
            "increase it, or remove it to keep the timeouts fixed",
        )
