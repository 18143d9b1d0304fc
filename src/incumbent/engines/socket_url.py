"""Rewrites the URLs of redis-py and Celery for a Unix socket as ``redis://%2Fpath%2Fto%2Fredis.sock?db=0``."""

import re
from typing import Final
from urllib.parse import quote, unquote

from incumbent.errors import InvalidInput

SOCKET_SCHEME: Final = r"unix|socket|redis\+socket"
SOCKET_FORM: Final = "unix:///path/to/redis.sock?db=0"
_START: Final = rf"(?i:{SOCKET_SCHEME})://"
_PARTS: Final = re.compile(rf"{_START}(?P<login>[^/]*@)?(?P<path>/[^?#]+)(?P<options>[?#].*)?")


def rewrite_socket_url(url: str) -> str:
    """Return other URLs unchanged. Raises InvalidInput, without quoting the URL."""
    if not re.match(_START, url):
        return url
    found = _PARTS.fullmatch(url)
    if found is None or not unquote(found["path"]).isprintable():
        fix = f"use {SOCKET_FORM}; in a password, write / as %2F"
        raise InvalidInput("url", "the URL does not have the absolute path of a socket", fix)
    if re.search(r"&\w+=|@/", found["path"]):  # messages quote the path, and this may be a password
        fix = "use unix://user:password@/path/to/redis.sock?option=value&option=value"
        raise InvalidInput("url", "the URL has an option or a login in its path", fix)
    host = quote(unquote(found["path"]), safe="")
    options = re.sub(r"(?<=[?&])virtual_host=/?", "db=", found["options"] or "")
    return f"redis://{found['login'] or ''}{host}{options}"
