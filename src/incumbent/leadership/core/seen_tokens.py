"""Remembers the highest fencing token that this process has seen in each election, so that no term begins below it.

A server that was restored from a backup may give out tokens that other terms had before. Engines detect most restores themselves.
This check works on every engine and detects each restore that makes a token fall or come twice. Only a process that remembers can
see it; without one, the fence at the resource protects.

    seen: 7 of member m, then 9 of member n     from claims and rosters of all cluster objects with one URL
    member n claims again and gets 9            the same term: it may lead
    member o claims and gets 9 or 8             the engine went back: refused
"""

import struct
from dataclasses import replace
from hashlib import blake2b
from typing import Final, NamedTuple

from incumbent.engines.api import Claimed, Roster
from incumbent.engines.url import EngineUrl
from incumbent.errors import IncarnationChanged
from incumbent.system import native
from incumbent.system.fork import call_in_child

ENGINES_MAX: Final = 1_024
"""Engines that one process remembers. The one connected to first is forgotten first."""
BUCKETS: Final = 256
BUCKET_ELECTIONS_MAX: Final = 128
"""Each bucket forgets the election that it saw longest ago. Together they hold 32,768 elections in 1.25 MiB."""
KEY_BYTES: Final = 16
RECORD: Final = struct.Struct(f"{KEY_BYTES}sqqq")


class TokenFell(IncarnationChanged):
    """The engine gives this process a token that another term had, or a lower one."""


class SeenToken(NamedTuple):
    token: int
    member: int  # a hash of the member's id and join revision
    number: int  # how many tokens had been seen before it


class TokenTable:
    """The tokens of recently seen elections. It reaches its full size after about 2,000 names, however long they are."""

    def __init__(self) -> None:
        self._buckets: dict[int, bytearray] = {}

    def raise_to(self, election: str, seen: SeenToken) -> SeenToken:
        """Store `seen` if its token is higher than the stored one. Returns what is stored afterwards."""
        key = blake2b(election.encode(), digest_size=KEY_BYTES).digest()
        bucket = self._buckets.get(key[0] % BUCKETS)
        if bucket is None:
            bucket = self._buckets[key[0] % BUCKETS] = bytearray(BUCKET_ELECTIONS_MAX * RECORD.size)
        at = bucket.find(key)
        if at < 0:
            at = len(bucket) - RECORD.size
        elif (stored := SeenToken(*RECORD.unpack_from(bucket, at)[1:])).token >= seen.token:
            seen = stored
        bucket[: at + RECORD.size] = RECORD.pack(key, *seen) + bucket[:at]  # the most recent comes first
        return seen


class SeenTokens:
    """The tokens of one engine. Thread-safe."""

    def __init__(self) -> None:
        self._highest = TokenTable()
        self._count = 0
        self._lock = native.new_lock()
        call_in_child(self)

    def on_forked(self) -> None:
        """The tokens stay valid in a forked child. The lock is new, because a thread of the parent may have held it."""
        self._lock = native.new_lock()

    @property
    def count(self) -> int:
        """Read this before a claim is sent: tokens counted until then are older than its answer."""
        return self._count

    def saw(self, election: str, roster: Roster) -> None:
        if roster.token is not None and roster.members:
            first = roster.members[0]
            self._note(election, roster.token, hash((first.id, first.order)))

    def is_highest(self, claimed: Claimed, *, at_join: int, at_claim: int) -> bool:
        """Return whether this claim's token is above those of all other terms.

        `at_join` is the `count` from before the member joined, `at_claim` the one from before the claim was sent. False: a higher
        token was seen while the answer was on its way, so the answer may be outdated; claim again. Raises TokenFell.
        """
        election, member = claimed.member.group, hash((claimed.member.id, claimed.member.revision))
        highest = self._note(election, claimed.token, member)
        if highest.token == claimed.token and highest.member == member and highest.number >= at_join:
            return True
        if highest.number >= at_claim:
            return False
        raise TokenFell(
            f"the engine issued token {claimed.token}, but an earlier term had {highest.token}: it was restored from a "
            f"backup, or replaced"
        )

    def _note(self, election: str, token: int, member: int) -> SeenToken:
        """Return the highest token, this one included."""
        with self._lock:
            seen = SeenToken(token, member, self._count)
            highest = self._highest.raise_to(election, seen)
            if highest is seen:
                self._count += 1
            return highest


# Kept for the process, so that a new cluster object remembers what a closed one has seen.
_of_engines: Final[dict[str, SeenTokens]] = {}


def seen_at(url: EngineUrl | str) -> SeenTokens:
    """Return the tokens seen at the engine that `url` names, whatever the login and the order of its hosts."""
    if isinstance(url, str):  # a third-party engine's own syntax
        name = url
    else:
        name = str(replace(url, hosts=tuple(sorted(url.hosts, key=str)), user=None, password=None))
    while len(_of_engines) >= ENGINES_MAX and name not in _of_engines:
        _of_engines.pop(next(iter(_of_engines)), None)
    return _of_engines.setdefault(name, SeenTokens())
