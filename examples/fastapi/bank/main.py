"""A handler that locks one account at a time, with a fence on PostgreSQL.

Create the table `account`, and the one in `Check("any").schema`. Then set DATABASE_URL, and run: uvicorn main:app
"""

import os

import psycopg
from fastapi import FastAPI
from fastapi.responses import JSONResponse

import incumbent
from incumbent.errors import EngineUnavailable, LeadershipLost, LockTaken, StaleToken
from incumbent.fencing.sql import Check
from incumbent.recipes import held_term

DATABASE_URL = os.environ["DATABASE_URL"]
client = incumbent.Client(DATABASE_URL)
app = FastAPI()


@app.post("/accounts/{number}/deposits")
@client.locked("account-{number}", if_taken="raise", timeout=5, fenced=True)
async def deposit(number: int, amount: int):
    term = held_term()
    check = Check(term.election, paramstyle="pyformat")
    async with await psycopg.AsyncConnection.connect(DATABASE_URL) as db:  # commits at the end
        await check.run_async(db, term.token)
        cursor = await db.execute("select balance from account where number = %s", [number])
        balance = (await cursor.fetchone())[0] + amount
        await cursor.execute("update account set balance = %s where number = %s", [balance, number])
    return {"balance": balance}


@app.exception_handler(LockTaken)
@app.exception_handler(EngineUnavailable)
@app.exception_handler(StaleToken)
async def not_done(request, error):
    return JSONResponse({"detail": "Please try again."}, 503, {"Retry-After": "1"})


@app.exception_handler(LeadershipLost)
async def maybe_done(request, error):
    return JSONResponse({"detail": "The deposit may have been made. Check the balance."}, 500)
