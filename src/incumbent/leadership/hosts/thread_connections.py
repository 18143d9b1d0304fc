"""Closes the database connections that Django has opened for one of our short-lived threads. It never imports Django."""

import sys
from contextlib import ExitStack


def closing_connections() -> ExitStack:
    """Surrounds the application's function in a new thread. A pool would otherwise never get those connections back."""
    stack = ExitStack()
    stack.callback(_close_connections)
    return stack


def _close_connections() -> None:
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is not None and sys.modules["django.conf"].settings.configured:
        connections.close_all()
