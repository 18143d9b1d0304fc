"""Raise the incarnation, which an operator does after an etcd was restored from a backup, or replaced."""

from incumbent.engines.etcd import parse
from incumbent.engines.etcd.gateway import Gateway
from incumbent.engines.etcd.history import EtcdHistory
from incumbent.engines.etcd.members import incarnation_of
from incumbent.engines.etcd.store import EtcdStore
from incumbent.engines.transactions.incarnation import raise_incarnation


async def bump(url: str) -> int:
    """Raise the incarnation below the URL's prefix by one, and return it. When two operators do this at once, it rises by two, or one
    of them gets an error.

    Members that joined before no longer lead. Those that join later have higher tokens than all before. Raises InvalidInput, EngineUnavailable, OutcomeUnknown, NotAllowed; IncumbentError when there is no higher one.
    """
    settings, layout, timeout_s = parse(url)
    gateway = Gateway(settings, EtcdHistory(), layout.root)
    try:
        return await raise_incarnation(EtcdStore(gateway), layout.incarnation_key, incarnation_of, timeout_s)
    finally:
        await gateway.close()
