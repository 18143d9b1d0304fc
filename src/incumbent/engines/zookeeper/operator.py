"""Raise the incarnation, which an operator does after ZooKeeper was restored from a backup or lost its data."""

from incumbent.engines.zookeeper.kazoo_connection import KazooConnection
from incumbent.engines.zookeeper.layout import NodePaths
from incumbent.engines.zookeeper.settings import parse
from incumbent.engines.zookeeper.store import BadVersion, ZooKeeperStore, commit, failure, get, unexpected
from incumbent.errors import EngineUnavailable, IncumbentError
from incumbent.ids import TOKEN_INCARNATION_MAX


async def bump(url: str) -> int:
    """Raise the incarnation below the URL's path, and return it. New tokens are higher than all before, and present leaders join again.

    Raises InvalidInput, EngineUnavailable, NotAllowed; OutcomeUnknown when it may have been raised.
    """
    settings = parse(url)
    store = ZooKeeperStore(settings, NodePaths(settings.root), KazooConnection(settings))
    try:
        await store.found()
        deadline_s = store.deadline_s()
        while store.now_s() < deadline_s:
            (found,) = await store.fresh(get(store.paths.incarnation), deadline_s=deadline_s)
            now = store.incarnation(found)
            if now.number >= TOKEN_INCARNATION_MAX:
                raise IncumbentError(
                    f"{now.number + 1} is above the highest incarnation that fits into a token"
                )
            raised = b"%d" % (now.number + 1)
            (result,) = await store.write(
                commit(("set_data", store.paths.incarnation, raised, now.counter)), deadline_s=deadline_s
            )
            failed = failure(result)
            if failed is None:
                return now.number + 1
            if not isinstance(failed[1], BadVersion):  # another operator raised it
                raise unexpected(failed[1])
        raise EngineUnavailable(
            "another operator is raising the incarnation at the same time; check it, and run this again if needed"
        )
    finally:
        await store.kazoo.close()
