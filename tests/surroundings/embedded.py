"""A candidate for uWSGI and for a frozen program. It appends what it does to the file $OUT."""

import logging
import os
import threading

import incumbent

TTL_S = 120
log = logging.getLogger("candidate")


def lead():
    logging.basicConfig(filename=os.environ["OUT"], format="%(process)d %(levelname)s %(message)s")
    log.setLevel(logging.INFO)
    with incumbent.blocking.connect(os.environ["URL"], ttl=TTL_S) as cluster:
        try:
            with cluster.election(f"own-{os.getpid()}", fenced=True, on_stuck="kill").campaign():
                log.info("has a watchdog")
        except incumbent.Unsupported as error:
            log.info("rejected: %s", error)
        with cluster.election("e", fenced=True).campaign():
            log.info("leads")
            threading.Event().wait()


def application(environ, start_response):
    start_response("200 OK", [])
    return [b""]


if __name__ == "__main__":
    lead()
else:
    threading.Thread(target=lead, daemon=True).start()
