"""gunicorn reads this file if you start it in this directory."""

from leading import start


def post_fork(server, worker):
    start()
