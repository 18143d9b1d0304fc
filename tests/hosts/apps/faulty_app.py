"""Routes with one fault each, which the checker has to find."""

import logging
import os
import threading
from contextlib import ExitStack

import account
from wsgi_app import application, routes

__all__ = ["application"]

never_closed = ExitStack()


def leak():
    never_closed.enter_context(account.Lock(account.cluster, os.urandom(8).hex()).hold())
    account.deposit()


def log_an_error():
    try:
        raise RuntimeError("on purpose")
    except RuntimeError:
        logging.getLogger(__name__).exception("ignored")
    account.deposit()


def prevent_exit():
    threading.Thread(target=threading.Event().wait, daemon=False).start()
    account.deposit()


routes |= {
    "/unlocked": account.add_one,
    "/leak": leak,
    "/log": log_an_error,
    "/crash": lambda: os._exit(1),
    "/prevent-exit": prevent_exit,
}
