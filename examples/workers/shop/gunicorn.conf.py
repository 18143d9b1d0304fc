"""gunicorn reads this file if you start it in this directory."""

from leading import start


# With gevent workers, use `post_worker_init(worker)`: their patch comes after this hook, and can end the thread.
def post_fork(server, worker):
    start()
