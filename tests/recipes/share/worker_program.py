"""A worker that processes the numbered items of each key in a file, and logs each step: URL DIRECTORY NAME OPTIONS."""

import asyncio
import json
import logging
import os
import sys
import time
from pathlib import Path

import incumbent

url, directory, name, given = sys.argv[1:]
options = json.loads(given)
step_s = options["step_s"]
log = os.open(Path(directory, "steps"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
logging.basicConfig(format=f"%(asctime)s {name} %(message)s")


def list_keys():
    return Path(directory, "keys").read_text().split()


def record(kind, key, term, item, at_s):
    os.write(log, f"{kind} {key} {name} {term.token} {item} {at_s}\n".encode())


def steps(key, term, item):
    """Yield the next item after each one. The clock is read before the term is checked, so that time is within it."""
    while True:
        at_s = time.monotonic()
        if term.handover_requested:
            break
        record("item", key, term, item, at_s)
        item += 1
        yield str(item)
    at_s = time.monotonic()
    if term.is_valid:
        record("end", key, term, item, at_s)


def follow(key, term):
    checkpoint = share.checkpoint(key)
    for item in steps(key, term, int(checkpoint.get() or 0)):
        checkpoint.set(term, item)
        time.sleep(step_s)


async def follow_async(key, term):
    checkpoint = share.checkpoint(key)
    for item in steps(key, term, int(await checkpoint.get_async() or 0)):
        await checkpoint.set_async(term, item)
        await asyncio.sleep(step_s)


async def idle(key, term):
    record("item", key, term, 0, time.monotonic())
    await term.wait_handover()
    record("end", key, term, 0, time.monotonic())


def idle_blocking(key, term):
    record("item", key, term, 0, time.monotonic())
    while not term.handover_requested:
        time.sleep(step_s)
    record("end", key, term, 0, time.monotonic())


client = incumbent.Client(url, ttl=options["ttl_s"])
share = client.share("feeds", list_keys, refresh=options["refresh_s"], candidate=name)
work = globals()[options["work"]]
if options["work"] in ("follow", "idle_blocking"):
    share.run(work)
else:
    asyncio.run(share.run_async(work))
