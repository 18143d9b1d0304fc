"""Confirms by comparing three keys that a member is still far back in its queue. A claim would read every member."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final

from incumbent.engines.api import Claimed, Member, Waiting
from incumbent.engines.transactions.members import WaitCursor
from incumbent.kv.api import Compare, Condition, Is, Range, Result, Txn
from incumbent.system.recent import Recent

MEMBERS_MAX: Final = 4096


class DistantMembers:
    def __init__(self, incarnation_key: bytes, read: Callable[[Txn], Awaitable[Result]]) -> None:
        self._incarnation_key, self._read = incarnation_key, read
        self._answers = Recent[Member, Waiting](MEMBERS_MAX)

    def remember(self, member: Member, answer: Claimed | Waiting) -> Claimed | Waiting:
        if isinstance(answer, Waiting) and answer.is_distant:
            self._answers[member] = answer
        else:
            self._answers.pop(member, None)
        return answer

    async def confirm(self, member: Member) -> Claimed | Waiting | None:
        """Return the last answer with a new cursor if it still holds, or None if the member has to claim."""
        answer = self._answers.pop(member, None)
        if answer is None or not isinstance(cursor := answer.cursor, WaitCursor):
            return None
        conditions = [Condition(self._incarnation_key, Compare.MOD, Is.LESS, member.revision)]
        for key in cursor.keys:  # a session that joins again gets the same key
            conditions.append(Condition(key, Compare.CREATE, Is.GREATER, 0))
            conditions.append(Condition(key, Compare.CREATE, Is.LESS, member.revision + 1))
        # Without a range, etcd would answer from a member's own copy, and an old revision looks like a restore.
        result = await self._read(Txn(tuple(conditions), then=(Range(self._incarnation_key),)))
        if not result.succeeded:
            return None
        return self.remember(member, replace(answer, cursor=cursor._replace(revision=result.revision)))
