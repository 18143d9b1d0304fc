# shop.py
import os

from fastapi import FastAPI

from incumbent.contrib.fastapi import schedule_lifespan


async def clean_up(tick, term):
    print("cleaning up, with token", term.token, flush=True)


app = FastAPI(lifespan=schedule_lifespan(os.environ["INCUMBENT_URL"], "clean-up", clean_up, every="1s"))


@app.get("/")
def index():
    return {"served by": os.getpid()}
