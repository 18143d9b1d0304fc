"""Decides which client may use which election, and which may operate the cluster. `calls` and `transport` ask it.

Without rules every client that connects may do everything. Once any election has a rule, a client may only use an election (read,
watch, campaign, write its cells) if a rule that covers it admits the client: by a name in its certificate, or by a secret that it sent. A
rule for `billing` also covers the lock, the schedule, the semaphore and the membership of that name. Operators need a rule of their
own as soon as there is any rule. Nodes of the cluster, known by their certificates, may do everything: each stores all elections.

Leases are not checked. A client that knows a lease's id, 63 random bits that stand in the election's own keys, may renew and end the
lease, as the guardian must.
"""

import hashlib
import hmac
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path
from typing import Final, assert_never

from incumbent.errors import InvalidInput
from incumbent.kv.api import (
    GROUP_PREFIX,
    Command,
    DeleteRange,
    LeaseCheckpoint,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    Once,
    PutKey,
    Query,
    RaiseLevel,
    Range,
    ReportDigest,
    Txn,
)
from incumbent.net.address import Address, is_loopback
from incumbent.net.tls import DOMAIN
from incumbent.system.textfile import read_text
from incumbent.text import get_logger
from incumbent.voter.transport.frames import OriginalClient

logger: Final = get_logger("incumbent")
SECRET_CHARACTERS_MIN: Final = 16
SECRET_CHARACTERS_MAX: Final = 1024
SECRET_FILE_BYTES_MAX: Final = 64 * 1024
SECRETS_MAX: Final = 8
"""How many secrets of one hello are checked."""
RULES_MAX: Final = 1024
RECIPES: Final = frozenset({"lock", "schedule", "semaphore", "membership", "standby", "share"})
"""Recipes use elections that begin with these words: the lock `billing` is the election `lock/billing`."""
EVERYTHING: Final = None
"""Used in place of an election's name when keys do not belong to one election."""


@dataclass(frozen=True)
class AccessRule:
    """Admits some clients to the elections that match `election`, a pattern with ``*`` and ``?``. None: admits them to operating the cluster."""

    election: str | None
    names: frozenset[str] = frozenset()
    """DNS names in the client's certificate, in lower case."""
    secret: str | None = None

    @cached_property
    def digest(self) -> bytes | None:
        return None if self.secret is None else _hash(self.secret)

    def __repr__(self) -> str:
        return f"Rule(election={self.election!r}, names={sorted(self.names)}, secret={'***' if self.secret else None})"


@dataclass(frozen=True, slots=True)
class ClientIdentity:
    """What identifies a client: the names in its certificate, and hashes of the secrets that it sent."""

    names: frozenset[str]
    secrets: tuple[bytes, ...]

    @classmethod
    def of(cls, names: frozenset[str] | None, secrets: Sequence[str]) -> ClientIdentity:
        return cls(names or frozenset(), tuple(map(_hash, secrets[:SECRETS_MAX])))


class AccessRules:
    """The rules of one node. Every node of a cluster should have the same."""

    def __init__(self, cluster: str, rules: Sequence[AccessRule]) -> None:
        self._rules = tuple(rules)
        self._operators = [rule for rule in rules if rule.election is None]
        self._are_elections_open = are_elections_open(rules)
        self._nodes = f".{cluster}.{DOMAIN}".lower()

    def identify(self, sender: ClientIdentity, origin: OriginalClient | None) -> ClientIdentity:
        """Whose permissions apply to a call. Secrets prove themselves, but only a node can vouch for a certificate."""
        if origin is None:
            return sender
        names = frozenset(origin.names) if self._is_node(sender) else None
        return ClientIdentity.of(names, origin.secrets)

    def may_operate(self, who: ClientIdentity) -> bool:
        return not self._rules or self._is_node(who) or _admits(self._operators, who)

    def may_ask(self, who: ClientIdentity, asked: Command | Query) -> bool:
        """Whether the client may submit this command, or ask this query."""
        return not self._rules or all(
            self._may_touch(who, key, end, writes=writes) for key, end, writes in _touched(asked)
        )

    def may_look(self, who: ClientIdentity, key: bytes, end: bytes | None) -> bool:
        """Whether the client may see these keys."""
        return not self._rules or self._may_touch(who, key, end, writes=False)

    def _may_touch(self, who: ClientIdentity, key: bytes, end: bytes | None, *, writes: bool) -> bool:
        if self.may_operate(who):
            return True
        if not key.startswith(GROUP_PREFIX) and end is None:
            return not writes  # the cluster's own records: not secret, and written by the cluster alone
        election = _election_of(key, end)
        if election is None:
            return False  # keys of several elections at once
        return self._are_elections_open or _admits(rules_for(election, self._rules), who)

    def _is_node(self, who: ClientIdentity) -> bool:
        # A certificate for `*.orders.incumbent` is not a node's: nodes do not accept it from each other, either.
        return any(name.endswith(self._nodes) and "*" not in name for name in who.names)


def are_elections_open(rules: Iterable[AccessRule]) -> bool:
    """Whether every client may use every election. Otherwise those without a rule are denied, so that a misspelt rule opens nothing."""
    return all(rule.election is None for rule in rules)


def rules_for(election: str, rules: Iterable[AccessRule]) -> list[AccessRule]:
    """The rules that decide who may use this election. Rules for the name itself prevail. With rules for
    `billing` and for `lock/*`, the latter alone decide over `lock/billing`."""
    by_name = [rule for rule in rules if rule.election is not None]
    for name in _names_covering(election):
        if found := [rule for rule in by_name if _matches(name, rule.election or "")]:
            return found
    return []


def _names_covering(election: str) -> Iterator[str]:
    """The election's own name, then the name that its recipe was given: `lock/billing` is the lock `billing`."""
    yield election
    recipe, slash, name = election.partition("/")
    is_shard = recipe == "standby" and re.search(r"/\d+-of-\d+\Z", name)
    if is_shard:
        yield name  # a shard is also a standby of its own, which `billing/*` covers
    if is_shard or (recipe == "semaphore" and "/" in name):  # semaphore/billing/queue, semaphore/billing/0, …
        name = name.rpartition("/")[0]
        yield f"{recipe}/{name}"
    if recipe == "share" and "/" in name:  # one of its keys, which may contain slashes
        name = name.partition("/")[0]
        yield f"{recipe}/{name}"
    if slash and recipe in RECIPES:
        yield name


def _admits(rules: Iterable[AccessRule], who: ClientIdentity) -> bool:
    return any(
        rule.names & who.names
        or (rule.digest is not None and any(hmac.compare_digest(rule.digest, shown) for shown in who.secrets))
        for rule in rules
    )


def _matches(election: str, pattern: str) -> bool:
    """Only ``*`` and ``?`` are special: the name of an election can contain brackets."""
    return fnmatchcase(election, pattern.replace("[", "[[]"))


def parse_rules(tables: object) -> tuple[AccessRule, ...]:
    """Read the ``[[allow]]`` tables of a configuration file. Raises InvalidInput."""
    if (
        not isinstance(tables, list)
        or len(tables) > RULES_MAX
        or not all(isinstance(t, dict) for t in tables)
    ):
        raise InvalidInput("allow", "must be a list of tables", f"write up to {RULES_MAX} [[allow]] tables")
    rules = []
    for number, table in enumerate(tables, start=1):
        try:
            rules.append(_rule(table))
        except InvalidInput as error:
            raise InvalidInput(error.field, f"rule {number}: {error.problem}", error.fix) from error
    return tuple(rules)


def read_secret(file: str | Path) -> str:
    """The secret in a file, without the line's end. Raises InvalidInput."""
    secret = read_text("secret_file", file, bytes_max=SECRET_FILE_BYTES_MAX).strip()
    if Path(file).stat().st_mode & (stat.S_IRGRP | stat.S_IROTH):
        logger.warning("other users of this host may read the secret in %s; run: chmod 600 %s", file, file)
    if not secret.isascii():
        raise InvalidInput(
            "secret_file", f"{file} contains non-ASCII characters", "use the output of `openssl rand -hex 32`"
        )
    if not SECRET_CHARACTERS_MIN <= len(secret) <= SECRET_CHARACTERS_MAX:
        raise InvalidInput(
            "secret_file",
            f"{file} contains {len(secret)} characters",
            f"use {SECRET_CHARACTERS_MIN} to {SECRET_CHARACTERS_MAX} random characters",
        )
    return secret


def check_secret_stays_here(addresses: Iterable[Address]) -> None:
    """Call before a secret is sent without TLS, unless the user has allowed that. Raises InvalidInput."""
    beyond = sorted({host for host, _ in addresses if not is_loopback(host)})
    if beyond:
        raise InvalidInput(
            "secret_file",
            f"would be sent to {', '.join(beyond)} without TLS",
            "set tls_certificate, tls_key and tls_ca; if you trust every host on the network, add insecure=1 to the "
            "URL, or pass --insecure",
        )


def _rule(table: dict[str, object]) -> AccessRule:
    unknown = table.keys() - {"election", "operator", "names", "secret_file"}
    if unknown:
        raise InvalidInput(
            "allow",
            f"{min(unknown)[:80]!r} is not a setting of a rule",
            "use election, operator, names or secret_file",
        )
    election, operator, names = table.get("election"), table.get("operator", False), table.get("names", [])
    if not isinstance(operator, bool) or operator is (election is not None):
        raise InvalidInput(
            "allow",
            "exactly one of election and operator must be set",
            'write election = "…" or operator = true',
        )
    if election is not None and not (isinstance(election, str) and election):
        raise InvalidInput(
            "allow", "election must be a non-empty string", 'write a pattern, as in election = "orders/*"'
        )
    if not isinstance(names, list) or not all(isinstance(name, str) and name for name in names):
        raise InvalidInput("allow", "names must be a list of strings", 'write names = ["app-1"]')
    file = table.get("secret_file")
    if not names and not file:
        raise InvalidInput(
            "allow", "neither names nor secret_file is set", "set one of them, or the rule allows no client"
        )
    secret = None if file is None else read_secret(str(file))
    return AccessRule(election, frozenset(name.lower() for name in names), secret)


def _touched(asked: Command | Query) -> Iterator[tuple[bytes, bytes | None, bool]]:
    """Every key range that the request uses, and whether it writes there."""
    match asked:
        case Once():
            yield from _touched(asked.command)
        case Txn():
            yield from ((c.key, c.end, False) for c in asked.conditions)
            yield from _of_operations((*asked.then, *asked.orelse))
        case PutKey() | DeleteRange() | Range():
            yield from _of_operations((asked,))
        case LeaseGrant() | LeaseRevoke() | LeaseExpire() | LeaseCheckpoint() | ReportDigest() | RaiseLevel():
            pass  # who may report: `calls` looks at the certificate. Expiries, checkpoints and levels are a leader's own: no node takes them from anybody else
        case _:
            assert_never(asked)


def _of_operations(
    operations: Iterable[PutKey | DeleteRange | Range],
) -> Iterator[tuple[bytes, bytes | None, bool]]:
    for operation in operations:
        end = None if isinstance(operation, PutKey) else operation.end
        yield operation.key, end, not isinstance(operation, Range)


def _election_of(key: bytes, end: bytes | None) -> str | None:
    """The election to which all keys of the range belong; None if there is no such election."""
    name, ends, _ = key.removeprefix(GROUP_PREFIX).partition(b"\0")
    if not key.startswith(GROUP_PREFIX) or not ends:
        return EVERYTHING
    prefix = GROUP_PREFIX + name
    if end is not None and not key <= end <= prefix + b"\1":
        return EVERYTHING
    return name.decode(errors="surrogateescape")


def _hash(secret: str) -> bytes:
    return hashlib.sha256(secret.encode(errors="surrogatepass")).digest()
