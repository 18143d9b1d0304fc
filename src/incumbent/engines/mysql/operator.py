"""Raises the incarnation of a MySQL engine, for operators."""

from incumbent.engines.mysql import check_driver
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.records.restores import VerifiedStore
lazy from incumbent.engines.mysql.store import MysqlStore


async def bump(url: str) -> int:
    """End all terms, make later tokens higher than earlier ones, and make this server the owner of the elections.

    Returns the new incarnation. Raises InvalidInput, EngineUnavailable, OutcomeUnknown, and EngineError at the limit.
    """
    settings = MysqlSettings.parse(url)
    check_driver(settings)
    store = MysqlStore(settings)
    try:
        await store.prepare(may_create=True, is_operator=True)
        return await VerifiedStore(store).bump()
    finally:
        await store.close()
