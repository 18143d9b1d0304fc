"""One small leader for every surrounding: elected, renewed for three TTLs, lost in time, elected again, and gone.

Run in a program of its own, which has this folder on its path. Says how far it is in the file that $OUT names.
"""

import asyncio
import os
import time
from pathlib import Path

import incumbent

TTL_S = 2.0
HOLD_S = 3 * TTL_S
LOOK_S = 0.02


def say(line):
    with Path(os.environ["OUT"]).open("a") as file:
        file.write(f"{line}\n")


def lead():
    cluster = incumbent.blocking.connect(os.environ["URL"], ttl=TTL_S)
    election = cluster.election("e", candidate="here")
    try:
        with election.campaign() as term:
            say("elected")
            end_s = time.monotonic() + HOLD_S
            while time.monotonic() < end_s:
                term.check()
                time.sleep(LOOK_S)
            say("renewed")
            while True:
                term.check()
                time.sleep(LOOK_S)
    except incumbent.LeadershipLost as lost:
        say(f"lost: {lost.reason}")
    with election.campaign() as term:
        term.check()
        say("elected")
    cluster.close()
    say("left")


async def lead_async():
    async with incumbent.connect(os.environ["URL"], ttl=TTL_S) as cluster:
        election = cluster.election("e", candidate="here")
        try:
            async with election.campaign() as term:
                say("elected")
                await asyncio.sleep(HOLD_S)
                term.check()
                say("renewed")
                await asyncio.sleep(60)
        except incumbent.LeadershipLost as lost:
            say(f"lost: {lost.reason}")
        async with election.campaign():
            say("elected")
    say("left")
