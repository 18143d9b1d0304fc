"""Raises the incarnation that a key holds."""

from collections.abc import Callable

from incumbent.engines.transactions.lost_answers import TransactionStore
from incumbent.errors import IncumbentError, OutcomeUnknown
from incumbent.ids import TOKEN_INCARNATION_MAX
from incumbent.kv.api import Compare, Condition, Is, OperationResult, PutKey, Range, Txn


async def raise_incarnation(
    store: TransactionStore, key: bytes, decode: Callable[[OperationResult], int], timeout_s: float
) -> int:
    """Add one, and return the result. The comparison keeps a delayed request from lowering it."""
    (found,) = (await store.read(Txn(then=(Range(key),)), timeout=timeout_s)).results
    old, modified = decode(found), found.kvs[0].mod_revision if found.kvs else 0
    if old >= TOKEN_INCARNATION_MAX:
        raise IncumbentError(f"the incarnation is {old}, the highest that fits in a fencing token")
    raising = Txn((Condition(key, Compare.MOD, Is.EQUAL, modified),), (PutKey(key, b"%d" % (old + 1)),))
    if not (await store.submit(raising, timeout=timeout_s)).succeeded:
        raise OutcomeUnknown(
            "another operator raised the incarnation at the same time; check whether it is high enough now"
        )
    return old + 1
