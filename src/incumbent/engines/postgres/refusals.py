"""Translates errors of PostgreSQL, for statements that were not committed."""

import re
from typing import Final

import psycopg

from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncarnationChanged,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    Overloaded,
)

_BAD_OPTION: Final = re.compile(
    r'invalid connection option|invalid "?\w+"? value|definition of service "[^"]*" not found'
)
_NO_DATABASE: Final = re.compile(r'database "[^"]*" does not exist|no such database')
_NO_ENTRY: Final = re.compile(
    r'(password|PAM) authentication failed|role "[^"]*" (does not exist|is not permitted to log in)'
    r"|no password supplied|no pg_hba\.conf entry|pg_hba\.conf rejects|permission denied for database|no such user"
)
"""libpq gives the server's text and no code. In another language than English such an error counts as temporary, and is retried."""


class LoginRejected(NotAllowed):
    """The server rejects credentials that it accepted before."""


def tables_lost(words: str) -> IncarnationChanged:
    return IncarnationChanged(
        f"the engine's tables and functions are missing or empty: {words}; run `incumbent engine bump URL --above TOKEN` "
        "to create them again"
    )


def translated(error: psycopg.Error) -> IncumbentError:
    """The error for a refused statement."""
    state, words = error.sqlstate or "", first_line(error)
    match state:
        case "42P01" | "42883" | "3F000" | "P0002":
            return tables_lost(words)
        case "3D000":
            return _no_database(words)
        case "42501":
            return NotAllowed(
                f"{words}; grant the role the privileges listed under “Permissions” in the PostgreSQL "
                "engine's documentation"
            )
        case "23502":  # between two statements of a function, the group was created and deleted again
            return EngineUnavailable(f"the group was deleted during the call: {words}")
        case "23514":
            return EngineError(f"a counter has reached its maximum: {words}")
        case "25006":
            return EngineUnavailable(
                f"this server is a standby, or was retired with default_transaction_read_only: {words}; connect to the primary"
            )
        case "0A000" | "55000" if "recovery" in words:
            return EngineUnavailable(f"this server is a standby: {words}")
    match state[:2]:
        case "53":  # connections, memory, the disk
            return Overloaded(words)
        # Lost connection; rolled back, or blocked by a lock; a limit, such as transaction numbers before a VACUUM; ended by an
        # operator or a timeout; a failure of the machine or the server.
        case "08" | "0A" | "40" | "54" | "55" | "57" | "58" | "XX":
            return EngineUnavailable(words)
    if isinstance(error, psycopg.OperationalError | psycopg.InterfaceError):
        return EngineUnavailable(words)
    return EngineError(words)


def refused(error: psycopg.Error) -> IncumbentError:
    """The error for a refused connection."""
    words = first_line(error)
    if _NO_DATABASE.search(words):
        return _no_database(words)
    if _BAD_OPTION.search(words):
        return InvalidInput("url", words, "correct the connection option")
    if _NO_ENTRY.search(words):
        return NotAllowed(f"{words}; correct the URL, the role or pg_hba.conf")
    return EngineUnavailable(words)


def first_line(error: psycopg.Error) -> str:
    return (str(error).splitlines() or [type(error).__name__])[0]


def _no_database(words: str) -> InvalidInput:
    return InvalidInput("url", words, "specify an existing database")
