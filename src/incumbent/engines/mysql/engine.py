"""Opens a `RecordEngine` on a MySQL table."""

from contextlib import suppress
from functools import partial

from incumbent.engines.mysql.comparison import refuse_second_writer
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.mysql.store import MysqlStore
from incumbent.engines.records.engine import RecordEngine
from incumbent.engines.reference import check_url
from incumbent.errors import EngineUnavailable


async def open_on_table(settings: MysqlSettings, *, may_create: bool) -> RecordEngine:
    check_url(settings.url)
    store = MysqlStore(settings)
    if len(settings.hosts) > 1:
        store.pool.refuse_second_writer = partial(refuse_second_writer, settings)
    engine = RecordEngine(store, settings.url, settings.poll_s)
    try:
        await store.prepare(may_create=may_create)
        store.pool.rotates_without_table = len(settings.hosts) > 1
        for _ in settings.hosts[1:]:
            with suppress(EngineUnavailable):  # it may have been a writable replica, which now goes last
                await engine.store.read()
                break
        else:
            await engine.store.read()
    except BaseException:
        await engine.close()
        raise
    engine.idle.start()
    return engine
