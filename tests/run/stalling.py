"""`python -m tests.run.stalling HOW FILE run …`: `incumbent`, whose first record of a run gets no response.

HOW is `applied`, or `late` for a write that only arrives after the next write of the record. It creates FILE when the
stall begins. With `outage`, no further write gets a response either. `RETRY_S_MAX` in the environment replaces that bound.
"""

import asyncio
import os
import sys
from contextlib import suppress
from pathlib import Path

from incumbent.cli import main
from incumbent.errors import VersionConflict
from incumbent.run import supervisor
from incumbent.run.once_per import OncePer


def stall(how, stalled):
    write = OncePer._write
    late = []

    async def stalling(self, record, version, claimed):
        if not stalled.exists():
            if how == "late":
                late.append((record, version, claimed))
            else:
                await write(self, record, version, claimed)
            stalled.write_text("stalled\n")
            await asyncio.Event().wait()
        if how == "outage":
            await asyncio.Event().wait()
        await write(self, record, version, claimed)
        while late:
            with suppress(VersionConflict):
                await write(self, *late.pop())

    OncePer._write = stalling


if __name__ == "__main__":
    supervisor.RETRY_S_MAX = float(os.environ.get("RETRY_S_MAX", supervisor.RETRY_S_MAX))
    stall(sys.argv[1], Path(sys.argv[2]))
    sys.exit(main(sys.argv[3:]))
