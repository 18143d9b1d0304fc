"""A renewal doesn't keep other processes from writing while it waits for the GIL."""

import sys

from tests.engines.leading import opened


async def test_a_renewal_runs_no_python_code_under_the_write_lock(tmp_path):
    async with opened(f"local://{tmp_path}/elections") as engine:
        session = await engine.open_session(30, "request")
        locked = set()
        await engine._call(
            lambda store: sys.setprofile(lambda *_: locked.add(store._connection.in_transaction))
        )
        await engine.renew(session)
        await engine._call(lambda _: sys.setprofile(None))
    assert locked == {False}
