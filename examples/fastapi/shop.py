# shop.py
import asyncio
import os

from fastapi import FastAPI

from incumbent.contrib.fastapi import leader_lifespan


async def clean_up(term):
    while True:  # cancelled when this worker no longer leads
        print("cleaning up, with token", term.token, flush=True)
        await asyncio.sleep(1)


app = FastAPI(lifespan=leader_lifespan(os.environ["INCUMBENT_URL"], "clean-up", clean_up))


@app.get("/")
def index():
    return {"served by": os.getpid()}
