"""Elections on a Django project's own database, and the ``manage.py lead`` command.

Add ``"incumbent.contrib.django"`` to `INSTALLED_APPS`, and connect with::

    with incumbent.blocking.connect(engine_url()) as cluster:
        ...
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote, urlencode, urlsplit

from django.conf import settings
from django.db import connections

from incumbent.engines.postgres.settings import LIBPQ_OPTIONS
from incumbent.errors import InvalidInput
from incumbent.text import get_logger

__all__ = ["engine_url"]

logger = get_logger(__name__)

DRIVER_ARGUMENTS: Final = frozenset({
    "autocommit", "client_encoding", "connection_factory", "context", "cursor_factory", "prepare_threshold",
    "row_factory",
})  # fmt: skip
"""Connection parameters that configure Django's driver, and do not affect where or as whom it connects."""
SET_URL: Final = "set INCUMBENT_URL, in the settings or the environment, to an engine's URL"


def engine_url(database: str = "default") -> str:
    """Return the URL of the project's engine, which may contain a password. The first of these is used:

    1. the setting INCUMBENT_URL;
    2. the database with the alias `database`, if it is PostgreSQL;
    3. the environment variable INCUMBENT_URL;
    4. for SQLite, a `local://` directory next to the database file.

    Raises InvalidInput.
    """
    if given := getattr(settings, "INCUMBENT_URL", None):
        _warn_if_selected(database, "setting")
        return str(given)
    if database not in connections:
        raise InvalidInput("DATABASES", f"has no alias {database!r}", f"use one of {', '.join(connections)}")
    connection, variable = connections[database], os.environ.get("INCUMBENT_URL")
    if connection.vendor == "postgresql":
        url = _postgres_url(connection)
        # Preferring the variable would give two leaders during a rolling upgrade from 0.2.0.
        if variable and variable != url:
            logger.warning(
                "using the PostgreSQL database %r, not the environment variable INCUMBENT_URL; to use the "
                'variable, add INCUMBENT_URL = os.environ["INCUMBENT_URL"] to the settings',
                database,
            )
        return url
    if variable:
        _warn_if_selected(database, "environment variable")
        return variable
    if connection.vendor == "sqlite":
        return _sqlite_url(connection)
    raise InvalidInput(
        "DATABASES", f"{database!r} is neither PostgreSQL nor SQLite, so it cannot hold elections", SET_URL
    )


def _warn_if_selected(database: str, source: str) -> None:
    if database != "default":
        logger.warning(
            "using the %s INCUMBENT_URL, not the database %r; remove one of them", source, database
        )


def _sqlite_url(connection: Any) -> str:
    name = str(connection.get_connection_params()["database"])
    if connection.is_in_memory_db():
        raise InvalidInput("DATABASES", "has an in-memory database, which processes cannot share", SET_URL)
    path = Path(unquote(urlsplit(name).path) if name.startswith("file:") else name)
    # Resolved, so that deployments which link to one database file share their elections.
    return f"local://{quote(str(path.resolve()))}.incumbent"


def _postgres_url(connection: Any) -> str:
    options = {
        name: str(int(value) if isinstance(value, bool) else value)
        for name, value in connection.get_connection_params().items()
        if name not in DRIVER_ARGUMENTS and value not in (None, "")
    }
    login, password, name = (quote(options.pop(key, ""), safe="") for key in ("user", "password", "dbname"))
    if unknown := sorted(options.keys() - set(LIBPQ_OPTIONS)):
        raise InvalidInput(
            "DATABASES",
            f"has the option {unknown[0]!r}, which the engine does not support",
            "remove it, or add INCUMBENT_URL to the settings",
        )
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        options["assume_role"] = role
    if password:
        login += f":{password}"
    hosts = _pop_hosts(options)
    query = f"?{urlencode(options, quote_via=quote)}" if options else ""
    return f"postgresql://{login and login + '@'}{hosts}/{name}{query}"


def _pop_hosts(options: dict[str, str]) -> str:
    """Move TCP hosts and their ports out of `options`. Sockets, services and `hostaddr` are left to libpq."""
    hosts = options.get("host", "").split(",")
    if any(host[:1] in ("", "/", "@") for host in hosts) or any(
        name in options or f"PG{name.upper()}" in os.environ for name in ("service", "hostaddr")
    ):
        return ""
    del options["host"]
    ports = options.pop("port", os.environ.get("PGPORT", "")).split(",")
    if len(ports) == 1:
        ports *= len(hosts)
    if len(ports) != len(hosts):
        raise InvalidInput(
            "DATABASES",
            f"has {len(ports)} ports for {len(hosts)} hosts",
            "use one PORT, or one for each HOST",
        )
    return ",".join(
        (f"[{host}]" if ":" in host else host) + (port and f":{port}")
        for host, port in zip(hosts, ports, strict=True)
    )
