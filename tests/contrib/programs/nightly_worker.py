"""A worker as in the guide to schedules, with one daily job. Arguments: URL, the job's name, its time, and a port."""

import sys
import threading
import time

import incumbent

URL, NAME, DUE, PORT = sys.argv[1:]
client = incumbent.Client(URL, ttl=5)


def job(tick, term):
    print("began", tick.at - float(DUE), flush=True)
    if NAME == "raises":
        raise OSError("the upload failed")
    time.sleep({"succeeds": 0.2, "deployed": 2}.get(NAME, 999))


def daily(after):
    return float(DUE) + ((after - float(DUE)) // 86400 + 1) * 86400


if int(PORT):
    from prometheus_client import start_http_server

    from incumbent.contrib.prometheus import instrument

    instrument()
    start_http_server(int(PORT), "127.0.0.1")
options = {"progress_timeout": 2, "on_stuck": "exit"} if NAME == "hangs" else {}
schedule = client.schedule(NAME, at=daily, on_error="log", **options)
incumbent.stop_on_sigterm(grace=4)
threading.Thread(target=schedule.run, args=[job]).start()
threading.Event().wait()
