"""The HTTP server of the fake: paths, verbs, parameters and Status bodies of `coordination.k8s.io/v1` Leases."""

import asyncio
import json
import random
import ssl
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

from aiohttp import web

from incumbent.system.unmocked import sleep
from incumbent.testing.kubernetes.faults import Fault, Harm
from incumbent.testing.kubernetes.selectors import Matches, selector
from incumbent.testing.kubernetes.store import Lease, LeaseEvent, Store
from incumbent.testing.kubernetes.validation import (
    API_VERSION,
    GROUP,
    Refused,
    bad_request,
    decode,
    expired,
)

LEASES: Final = "/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
BODY_BYTES_MAX: Final = 3 * 1024 * 1024
REQUESTS_KEPT_MAX: Final = 100_000
WATCH_S_DEFAULT: Final = 1800.0
REASONS: Final = {
    401: "Unauthorized",
    403: "Forbidden",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}


class _HungUp(Exception):
    """The connection of this request was closed."""


class KubernetesFake:
    """An API server that stores only Leases, and validates them as strictly as the real one.

    Use one per test. It listens on loopback unless you pass `host`::

        async with KubernetesFake() as fake:
            fake.kubeconfig(path)
            async with incumbent.connect(f"kubernetes://default?kubeconfig={path}") as cluster:
                fake.faults.append(Fault(Harm.DROP_REPLY, "update"))

    It doesn't implement admission, managed fields, patches, server-side apply, garbage collection by owner,
    or other resources.
    """

    def __init__(
        self,
        *,
        token: str = "token-1",  # noqa: S107
        tls: ssl.SSLContext | None = None,
        bookmark_s: float = 1.0,
        host: str = "127.0.0.1",
    ) -> None:
        self.store = Store()
        """The stored Leases."""
        self.faults: list[Fault] = []
        """The faults to inject."""
        self.requests: deque[tuple[str, str]] = deque(maxlen=REQUESTS_KEPT_MAX)
        """Verb and Lease name of all requests, in order."""
        self.token = token
        """The token that clients must send. Change it, and the old one has expired. Empty: no token is needed."""
        self.forbidden: set[str] = set()
        """Verbs that RBAC forbids."""
        self.list_delay_s = 0.0
        """The longest delay of a list without a resourceVersion. In Kubernetes since 1.31 it is up to 0.1 s when other clients
        write: the watch cache answers, and asks etcd every 0.1 s for its newest revision."""
        self._tls = tls
        self._bookmark_s = bookmark_s
        self._runner: web.AppRunner | None = None
        self._watch_epoch = 0
        self._host = host
        self._port = 0

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()

    async def start(self) -> None:
        """Start listening. After `stop`, this uses the same port and the same Leases."""
        app = web.Application(client_max_size=BODY_BYTES_MAX)
        app.router.add_get("/version", self._version)
        app.router.add_get(LEASES, self._list)
        app.router.add_post(LEASES, self._create)
        app.router.add_get(LEASES + "/{name}", self._get)
        app.router.add_put(LEASES + "/{name}", self._update)
        app.router.add_delete(LEASES + "/{name}", self._delete)
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.0)
        await self._runner.setup()
        site = web.TCPSite(self._runner, self._host, self._port, ssl_context=self._tls, reuse_address=True)
        await site.start()
        self._port = self._runner.addresses[0][1]

    async def stop(self) -> None:
        """Close all connections and stop listening. The Leases stay."""
        runner, self._runner = self._runner, None
        if runner is not None:
            self.end_watches()
            await runner.cleanup()

    @property
    def url(self) -> str:
        """The server's base URL."""
        return f"{'http' if self._tls is None else 'https'}://{self._host}:{self._port}"

    def kubeconfig(self, path: Path, *, namespace: str = "default", ca_file: Path | None = None) -> Path:
        """Write a kubeconfig for this server, with the token in a file beside it. Returns `path`."""
        token_file = path.with_suffix(".token")
        token_file.write_text(self.token)
        cluster: dict[str, Any] = {"server": self.url}
        if ca_file is not None:
            cluster["certificate-authority"] = str(ca_file)
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "fake",
            "contexts": [
                {"name": "fake", "context": {"cluster": "fake", "user": "fake", "namespace": namespace}}
            ],
            "clusters": [{"name": "fake", "cluster": cluster}],
            "users": [{"name": "fake", "user": {"tokenFile": str(token_file)}}],
        }
        path.write_text(json.dumps(config, indent=1))
        return path

    def compact(self) -> None:
        """Delete the history, and end all watches with 410 Gone."""
        self.store.compact()
        self.end_watches()

    def end_watches(self) -> None:
        """End all open watches."""
        self._watch_epoch += 1
        self.store.wake()

    # --- requests -------------------------------------------------------------------------------------------------

    async def _version(self, request: web.Request) -> web.StreamResponse:
        async def act() -> dict[str, Any]:
            return {"major": "1", "minor": "31", "gitVersion": "v1.31.0-incumbent-fake"}

        return await self._answer(request, "version", "", act)

    async def _get(self, request: web.Request) -> web.StreamResponse:
        namespace, name = _place(request)

        async def act() -> Lease:
            return self.store.get(namespace, name, request.query.get("resourceVersion", ""))

        return await self._answer(request, "get", name, act)

    async def _create(self, request: web.Request) -> web.StreamResponse:
        namespace, _ = _place(request)
        body = await request.read()
        name = ""
        with suppress(ValueError, KeyError, TypeError, RecursionError):  # decode() reports what is wrong
            name = str(json.loads(body)["metadata"]["name"])

        async def act() -> Lease:
            return self.store.create(namespace, _decoded(request, body), dry_run=_is_dry(request))

        return await self._answer(request, "create", name, act, code=201)

    async def _update(self, request: web.Request) -> web.StreamResponse:
        namespace, name = _place(request)
        body = await request.read()

        is_new = False

        async def act() -> Lease:
            nonlocal is_new
            is_new = (namespace, name) not in self.store.leases
            return self.store.update(namespace, name, _decoded(request, body), dry_run=_is_dry(request))

        return await self._answer(request, "update", name, act, code=lambda: 201 if is_new else 200)

    async def _delete(self, request: web.Request) -> web.StreamResponse:
        namespace, name = _place(request)
        body = await request.read()

        async def act() -> dict[str, Any]:
            gone = self.store.delete(namespace, name, _preconditions(body), dry_run=_is_dry(request))
            return {
                "kind": "Status",
                "apiVersion": "v1",
                "metadata": {},
                "status": "Success",
                "details": {"name": name, "group": GROUP, "kind": "leases", "uid": gone["metadata"]["uid"]},
            }

        return await self._answer(request, "delete", name, act)

    async def _list(self, request: web.Request) -> web.StreamResponse:
        namespace, _ = _place(request)
        query = request.query
        if query.get("watch") in ("1", "true"):
            return await self._watch(request, namespace)

        async def act() -> Lease:
            limit = query.get("limit") or "0"
            if not limit.removeprefix("-").isdecimal():
                raise bad_request(f"limit: {limit!r} is not a number")
            if query.get("resourceVersion", "") == "":
                await sleep(random.uniform(0, self.list_delay_s))
            return self.store.list_leases(
                namespace,
                selector(query.get("labelSelector", ""), query.get("fieldSelector", "")),
                query.get("resourceVersion", ""),
                int(limit),
                query.get("continue", ""),
                selects=bool(query.get("labelSelector") or query.get("fieldSelector")),
            )

        return await self._answer(request, "list", "", act)

    async def _answer(
        self, request: web.Request, verb: str, name: str, act: Any, code: int | Callable[[], int] = 200
    ) -> web.StreamResponse:
        """Call `act`, unless a fault or RBAC prevents it. A dry run is neither affected by faults nor counted."""
        fault = None
        if not _is_dry(request):
            self.requests.append((verb, name))
            fault = next((fault for fault in self.faults if fault.strikes(verb, name)), None)
        try:
            self._check_access(request, verb)
            if fault is not None:
                await self._before(request, fault)
            body = await act()
            if fault is not None:
                await self._after(request, fault)
        except Refused as refused:
            return _refusal(refused)
        except _HungUp:
            return web.Response()  # the connection is closed already
        return web.json_response(body, status=code if isinstance(code, int) else code())

    def _check_access(self, request: web.Request, verb: str) -> None:
        if self.token and request.headers.get("Authorization") != f"Bearer {self.token}":
            raise Refused(401, "Unauthorized", "Unauthorized")
        if verb in self.forbidden:
            raise Refused(
                403, "Forbidden", f'leases.coordination.k8s.io is forbidden: cannot {verb} resource "leases"'
            )

    async def _before(self, request: web.Request, fault: Fault) -> None:
        match fault.harm:
            case Harm.REFUSE:
                _hang_up(request)
            case Harm.DELAY:
                await sleep(fault.seconds)
            case Harm.STATUS:
                raise _planted(fault)
            case _:
                pass

    async def _after(self, request: web.Request, fault: Fault) -> None:
        match fault.harm:
            case Harm.DROP_REPLY:
                await sleep(fault.seconds)
                _hang_up(request)
            case Harm.DELAY_REPLY:
                await sleep(fault.seconds)
            case Harm.STATUS_AFTER:
                raise _planted(fault)
            case _:
                pass

    # --- watching -------------------------------------------------------------------------------------------------

    async def _watch(self, request: web.Request, namespace: str) -> web.StreamResponse:
        self.requests.append(("watch", ""))
        fault = next((fault for fault in self.faults if fault.strikes("watch", "")), None)
        query = request.query
        try:
            self._check_access(request, "watch")
            if fault is not None:
                await self._before(request, fault)
            matches = selector(query.get("labelSelector", ""), query.get("fieldSelector", ""))
            position, first = self._begin(query.get("resourceVersion", ""), namespace, matches)
        except Refused as refused:
            return _refusal(refused)
        except _HungUp:
            return web.Response()  # the connection is closed already
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        with suppress(ConnectionResetError):  # the client has disconnected
            await self._stream(request, response, namespace, matches, position, first)
        return response

    def _begin(self, resource_version: str, namespace: str, matches: Matches) -> tuple[int, list[Lease]]:
        """The revision at which a watch begins, and the Leases that it sends first. Raises Refused."""
        if resource_version in ("", "0"):
            listed = self.store.list_leases(namespace, matches, resource_version)
            whole = [{"apiVersion": API_VERSION, "kind": "Lease", **lease} for lease in listed["items"]]
            return int(listed["metadata"]["resourceVersion"]), whole
        if not resource_version.isdecimal():
            raise bad_request(f"{resource_version!r} is not a resource version")
        return int(resource_version), []

    async def _stream(
        self,
        request: web.Request,
        response: web.StreamResponse,
        namespace: str,
        matches: Matches,
        position: int,
        first: list[Lease],
    ) -> None:
        loop, epoch = asyncio.get_running_loop(), self._watch_epoch
        ends = loop.time() + float(request.query.get("timeoutSeconds", WATCH_S_DEFAULT))
        bookmarks = request.query.get("allowWatchBookmarks") in ("1", "true")
        for lease in first:
            await _send(response, "ADDED", lease)
        while True:
            pulse = self.store.pulse  # taken before reading, so that no event is missed
            if self._runner is None:
                return
            if self._watch_epoch != epoch:
                told_gone = expired("The resourceVersion for the provided watch is too old.")
                await _send(response, "ERROR", told_gone.status())
                return
            # events that the watch still had to send are deleted
            try:
                events = self.store.events_after(position)
            except Refused as gone:
                await _send(response, "ERROR", gone.status())
                return
            for event in events:
                position = event.revision
                told = _as_seen(event, namespace, matches)
                if told is not None:
                    await _send(response, told, event.lease)
            left_s = ends - loop.time()
            try:
                async with asyncio.timeout(max(0.0, min(left_s, self._bookmark_s))):
                    await pulse.wait()
            except TimeoutError:
                if bookmarks:
                    await _send(response, "BOOKMARK", _bookmark(position))
                if left_s <= self._bookmark_s:
                    return


def _as_seen(event: LeaseEvent, namespace: str, matches: Matches) -> str | None:
    """The kind of an event for a watch with a selector: if a Lease no longer matches, it counts as deleted."""
    if event.lease["metadata"]["namespace"] != namespace:
        return None
    was = event.before is not None and matches(event.before)
    now = event.kind != "DELETED" and matches(event.lease)
    match (was, now):
        case (False, True):
            return "ADDED"
        case (True, True):
            return "MODIFIED"
        case (True, False):
            return "DELETED"
        case _:
            return None


async def _send(response: web.StreamResponse, kind: str, item: dict[str, Any]) -> None:
    await response.write(json.dumps({"type": kind, "object": item}).encode() + b"\n")


def _bookmark(revision: int) -> dict[str, Any]:
    return {
        "kind": "Lease",
        "apiVersion": "coordination.k8s.io/v1",
        "metadata": {"resourceVersion": str(revision), "creationTimestamp": None},
        "spec": {},
    }


def _place(request: web.Request) -> tuple[str, str]:
    return request.match_info["namespace"], request.match_info.get("name", "")


def _decoded(request: web.Request, body: bytes) -> Lease:
    return decode(body, strictly=request.query.get("fieldValidation") == "Strict")


def _is_dry(request: web.Request) -> bool:
    return request.query.get("dryRun") == "All"


def _preconditions(body: bytes) -> dict[str, str]:
    if not body:
        return {}
    try:
        options = json.loads(body)
        preconditions = options.get("preconditions") or {}
    except (ValueError, AttributeError) as error:
        raise bad_request("the body is not DeleteOptions") from error
    if options.get("kind", "DeleteOptions") != "DeleteOptions":
        raise bad_request(f"the body is not DeleteOptions but {options['kind']}")
    if not isinstance(preconditions, dict) or not all(isinstance(v, str) for v in preconditions.values()):
        raise bad_request("preconditions is not a map of strings")
    return preconditions


def _planted(fault: Fault) -> Refused:
    return Refused(
        fault.status,
        REASONS.get(fault.status, "Unknown"),
        fault.message,
        retry_after_s=fault.retry_after_s,
    )


def _refusal(refused: Refused) -> web.Response:
    headers = {} if refused.retry_after_s is None else {"Retry-After": str(refused.retry_after_s)}
    return web.json_response(refused.status(), status=refused.code, headers=headers)


def _hang_up(request: web.Request) -> None:
    """Close the connection without an answer."""
    if request.transport is not None:
        request.transport.abort()
    raise _HungUp
