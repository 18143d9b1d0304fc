"""Decides which requests reach the dashboard, and sets the headers that protect its page."""

import base64
import hashlib
import hmac
from collections.abc import Collection, Mapping
from contextlib import suppress
from http import HTTPStatus
from ipaddress import ip_address
from typing import Final

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from incumbent.errors import InvalidInput
from incumbent.net.address import is_loopback, split_address
from incumbent.system.textfile import read_text

CREDENTIALS_BYTES_MAX: Final = 64 * 1024
PASSWORD_CHARS_MIN: Final = 12
USER_CHARS_MAX: Final = 100
SAFE_METHODS: Final = ("GET", "HEAD")
SECURITY_HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}


def read_credentials(path: str) -> dict[str, str]:
    """Read lines of ``user:password``. Raises InvalidInput, which never quotes the file."""
    field, users = "--credentials-file", {}
    for number, line in enumerate(read_text(field, path, bytes_max=CREDENTIALS_BYTES_MAX).splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        user, _, password = line.partition(":")
        if not 0 < len(user) <= USER_CHARS_MAX or len(password) < PASSWORD_CHARS_MIN:
            fix = f"write user:password, with a password of at least {PASSWORD_CHARS_MIN} characters"
            raise InvalidInput(field, f"line {number} is not valid", fix)
        users[user] = password
    if not users:
        raise InvalidInput(field, "has no users", "add a line in the form user:password")
    return users


class RequestGate:
    """ASGI middleware. It puts the name of the authenticated user into ``scope["user"]``."""

    def __init__(self, app: ASGIApp, *, hosts: Collection[str], users: Mapping[str, str]) -> None:
        self._app = app
        self._hosts = {host.lower() for host in hosts}
        self._users = {_digest(f"{user}:{password}".encode()): user for user, password in users.items()}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(SECURITY_HEADERS)
            await send(message)

        await (self._rejection(scope) or self._app)(scope, receive, send_with_headers)

    def _rejection(self, scope: Scope) -> Response | None:
        headers = Headers(scope=scope)
        if not self._is_expected(headers.get("host", "")):
            text = "Unexpected Host header. To use this name, start the dashboard with --allow-host NAME."
            return PlainTextResponse(text, HTTPStatus.MISDIRECTED_REQUEST)
        if _is_cross_site(scope, headers):
            return PlainTextResponse("Cross-site requests are not allowed.", HTTPStatus.FORBIDDEN)
        scope["user"] = self._user(headers.get("authorization", ""))
        if self._users and scope["user"] is None:
            challenge = {"WWW-Authenticate": 'Basic realm="incumbent", charset="UTF-8"'}
            return PlainTextResponse("Sign in to see the dashboard.", HTTPStatus.UNAUTHORIZED, challenge)
        return None

    def _is_expected(self, header: str) -> bool:
        """Stops DNS rebinding, in which another site points its own name at this server."""
        host, _ = split_address(header.lower()) or ("", None)
        if self._users:
            with suppress(ValueError):
                ip_address(host)
                return True  # an address is not a name, so it cannot be rebound
        return is_loopback(host) or host in self._hosts

    def _user(self, authorization: str) -> str | None:
        scheme, _, encoded = authorization.partition(" ")
        try:
            given = _digest(base64.b64decode(encoded, validate=True))
        except ValueError:
            return None
        matches = [user for digest, user in self._users.items() if hmac.compare_digest(digest, given)]
        return matches[0] if matches and scheme.lower() == "basic" else None


def _is_cross_site(scope: Scope, headers: Headers) -> bool:
    safe = scope["method"] in SAFE_METHODS
    if safe and scope["path"] == "/" and headers.get("sec-fetch-dest") == "document":
        return False  # a link from an alert or a wiki
    if headers.get("sec-fetch-site", "none") not in ("same-origin", "none"):
        return True
    if "origin" in headers and headers["origin"].partition("://")[2].lower() != headers["host"].lower():
        return True
    # A form cannot send this type, and another site's script needs a preflight, which is never granted.
    return not safe and headers.get("content-type", "").partition(";")[0].strip() != "application/json"


def _digest(credentials: bytes) -> bytes:
    return hashlib.sha256(credentials).digest()
