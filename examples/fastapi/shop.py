# shop.py
import os

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

import incumbent
from incumbent.contrib.fastapi import schedule_lifespan

client = incumbent.Client(os.environ["INCUMBENT_URL"])


async def clean_up(tick: incumbent.Tick, term: incumbent.Term) -> None:
    print("cleaning up, with token", term.token, flush=True)


app = FastAPI(lifespan=schedule_lifespan(client, "clean-up", clean_up, every="1s"))


@app.post("/orders/{number}/shipments")
async def ship(number: int) -> dict[str, int]:
    async with client.lock(f"order-{number}").hold(timeout=5) as term:
        return {"token": term.token}


@app.exception_handler(incumbent.LockTaken)
@app.exception_handler(incumbent.EngineUnavailable)
async def not_started(request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": "Please try again."}, 503, {"Retry-After": "1"})
