"""Rewrites other libraries' URLs for Redis Sentinel as ``redis://sentinel,sentinel/db?master_name=NAME``."""

import re
from typing import Final
from urllib.parse import unquote

from incumbent.errors import InvalidInput

SENTINEL_SCHEME: Final = r"sentinel|(?:redis|valkey)s?[+-]sentinel"
_START: Final = rf"(?i:{SENTINEL_SCHEME})://"
_NAME_OPTIONS: Final = ("master_name", "service_name", "sentinelMasterId")


def rewrite_sentinel_url(url: str) -> str:
    """Return other URLs unchanged. Raises InvalidInput, without quoting the URL."""
    if not re.match(_START, url):
        return url
    hosts, logins, databases, schemes = list[str](), set[str](), set[str](), set[str]()
    options: list[str] = []
    for part in re.split(rf";\s*(?={_START})", url.rstrip(";")):  # Celery lists one URL for each Sentinel
        scheme, _, rest = part.partition("://")
        address, _, query = re.sub(r"^([^?#]*)#([\w.-]+)$", r"\1?master_name=\2", rest).partition("?")
        netloc, _, path = address.partition("/")
        if "@" in path or "://" in address:
            raise InvalidInput(
                "url",
                "the URL has an @ or another scheme after the first /",
                "begin each Sentinel with sentinel://; in a password, write / as %2F",
            )
        login, _, host = netloc.rpartition("@")
        name, _, database = path.strip("/").partition("/")
        is_swapped = "/" not in database and not unquote(database).strip("/").isdigit()
        if name.isdigit() and is_swapped:  # /0, or python-socketio's /0/name
            name, database = database, name
        hosts.append(host)
        logins.add(login)
        databases.add(database or "0")
        schemes.add("rediss" if re.match("rediss|valkeys", scheme.lower()) else "redis")
        options += filter(None, query.split("&"))
        if name:
            options.append(f"master_name={name}")
    logins.discard("")
    for what, values in (("logins", logins), ("databases", databases), ("schemes", schemes)):
        if len(values) > 1:
            raise InvalidInput("url", f"the Sentinels have different {what}", "use the same for each one")
    options = [re.sub(f"^({'|'.join(_NAME_OPTIONS)})=", "master_name=", option) for option in options]
    if not any(option.startswith("master_name=") for option in options):
        raise InvalidInput(
            "url",
            "the URL does not specify the name of the primary",
            "add ?master_name=NAME, as in Celery's transport options",
        )
    login = "".join(f"{each}@" for each in logins)
    return f"{schemes.pop()}://{login}{','.join(hosts)}/{databases.pop()}?{'&'.join(dict.fromkeys(options))}"
