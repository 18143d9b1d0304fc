"""An ASGI application whose leader starts a thread that nothing can stop."""

import os
import threading
import time

from fastapi import FastAPI
from history import note

from incumbent.contrib.fastapi import leader_lifespan


async def work(term):
    def act():
        while True:
            note("act", term.token)
            time.sleep(0.002)

    threading.Thread(target=act, daemon=True).start()


url = os.environ["INCUMBENT_URL"]
app = FastAPI(lifespan=leader_lifespan(url, "web", work, ttl=30, fenced=True, exit_with_term=True))
