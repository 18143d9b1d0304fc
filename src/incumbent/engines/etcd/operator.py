"""Raise the incarnation, which an operator does after an etcd was restored from a backup, or replaced."""

from __future__ import annotations

from incumbent.engines.etcd import parse
from incumbent.engines.etcd.gateway import Gateway
from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.members import incarnation_of
from incumbent.engines.etcd.store import EtcdStore
from incumbent.errors import IncumbentError, OutcomeUnknown
from incumbent.ids import TOKEN_INCARNATION_MAX
from incumbent.kv.api import Compare, Condition, Is, PutKey, Range, Txn


async def bump(url: str) -> int:
    """Raise the incarnation below the URL's prefix by one, and return it. When two operators do this at once, it rises by two, or one
    of them gets an error.

    Members that joined before no longer lead. Those that join later have higher tokens than all before. Raises InvalidInput, EngineUnavailable, OutcomeUnknown, NotAllowed; IncumbentError when there is no higher one.
    """
    settings, layout, timeout_s = parse(url)
    gateway = Gateway(settings, EtcdHistory(), layout.root)
    store, key = EtcdStore(gateway), layout.incarnation_key
    try:
        (found,) = (await store.read(Txn(then=(Range(key),)), timeout=timeout_s)).results
        old, modified = incarnation_of(found), found.kvs[0].mod_revision if found.kvs else 0
        if old >= TOKEN_INCARNATION_MAX:
            raise IncumbentError(f"the incarnation is {old}, the highest that fits in a fencing token")
        raising = Txn(
            conditions=(Condition(key, Compare.MOD, Is.EQUAL, modified),),
            then=(PutKey(key, b"%d" % (old + 1)),),
        )
        result = await store.submit(raising, timeout=timeout_s)
        if not result.succeeded:
            raise OutcomeUnknown(
                "another operator raised the incarnation at the same time; check whether it is high enough now"
            )
        return old + 1
    finally:
        await gateway.close()
