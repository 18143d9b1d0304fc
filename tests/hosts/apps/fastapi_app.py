"""The FastAPI routes that take the lock in a thread."""

import asyncio
import os
import threading
import time
from typing import Annotated

import account
from anyio._backends._asyncio import WorkerThreadPool, _threadpool
from fastapi import Depends, FastAPI
from fastapi.responses import PlainTextResponse, StreamingResponse

AFTER_RETIREMENT_S = 0.7
"""Release 0.3.0 gave up a lock within half a second of the end of its thread."""

app = FastAPI(default_response_class=PlainTextResponse)

if os.environ.get("RETIRE_IDLE_THREADS"):
    _threadpool.max_idle_time = 0  # instead of 10 seconds


def holding():
    with account.any_form():
        yield


def holding_in_a_thread_that_retires():
    """If the thread returned to the pool, the next request could keep it alive by waiting for the lock in it."""
    with account.any_form():
        thread = threading.current_thread()
        thread.pool = WorkerThreadPool(max_idle_time=0)
        yield thread


@app.get("/block")
def block():
    account.deposit()
    return "done"


@app.get("/decorated")
@account.locked(account.cluster, "account")
def decorated():
    account.add_one()
    return "done"


@app.get("/dependency", dependencies=[Depends(holding)])
def dependency():
    account.add_one()
    return "done"


@app.get("/retired-thread")
async def retired_thread(entered_by: Annotated[threading.Thread, Depends(holding_in_a_thread_that_retires)]):
    balance = account.read()
    while entered_by.is_alive():
        await asyncio.sleep(0.01)
    await asyncio.sleep(AFTER_RETIREMENT_S)
    account.write(balance + 1)
    return "done"


def deposit_in_chunks(endless):
    balance = account.read()
    yield "do"
    time.sleep(account.WORK_S)
    while endless:
        yield "."
        time.sleep(account.WORK_S)
    account.write(balance + 1)
    yield "ne"


@app.get("/stream")
def stream(*, endless: bool = False):
    def chunks():
        with account.any_block():
            yield from deposit_in_chunks(endless)

    return StreamingResponse(chunks())
