"""For the programs under test: notes what they do as leaders, one line an act. A line is written in one step, also by many processes."""

import os
import time


def note(what, token=0, detail="", check=lambda: None):
    """`check` runs after the clock is read, so a pause before the write cannot move the act out of its term."""
    line = f"{time.clock_gettime_ns(time.CLOCK_BOOTTIME)} {os.getpid()} {token} {what} {detail}\n"
    check()
    file = os.open(os.environ["HISTORY"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(file, line.encode())
    finally:
        os.close(file)
