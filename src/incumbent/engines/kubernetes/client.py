"""Call Kubernetes' Lease API, and turn its refusals into errors of this library (`refusals`).

`ApiServer` holds the connections to one server. `Leases` is for one call of the engine, with a deadline: after a 429 it waits as
long as Retry-After says, if that fits before the deadline; after a 401 the credentials are read again once.
"""

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlencode

from incumbent.engines.kubernetes.access import reopen_access
from incumbent.engines.kubernetes.credentials import ApiAccess
from incumbent.engines.kubernetes.exec_plugin import PLUGIN_TIMEOUT_S, PluginCredential, PluginRunner
from incumbent.engines.kubernetes.leases import API_VERSION, Lease, as_revision, name_of, new_lease, uid_of
from incumbent.engines.kubernetes.observed import Observed
from incumbent.engines.kubernetes.refusals import (
    Conflict,
    Exists,
    Gone,
    NotThere,
    StoreFull,
    Unauthorized,
    WatchRefused,
    parsed,
    refusal,
)
from incumbent.errors import (
    EngineUnavailable,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    Unsupported,
)
from incumbent.net.http import HttpClient, HttpResponse, ResponseHead, parse_retry_after
from incumbent.system.clock import BoottimeClock
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

__all__ = ["ApiServer", "Conflict", "Exists", "Gone", "Leases", "Listed", "NotThere"]

PAGE: Final = 500
RETRY_AFTER_DEFAULT_S: Final = 0.2
READ_PAUSE_S: Final = 0.1
GROUP_PATH: Final = "/apis/coordination.k8s.io/v1/namespaces/{}/leases"
PROBE: Final = "incumbent-probe"
"""The name of a Lease that never exists."""
PROBE_UID: Final = "00000000-0000-0000-0000-000000000000"
DRY_RUN: Final = {"dryRun": "All"}
"""The server checks such a request and stores nothing."""

logger = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Listed:
    revision: int
    leases: tuple[Lease, ...]


class ApiServer:
    """The caller must close it."""

    def __init__(self, access: ApiAccess) -> None:
        self.access = access
        self.done: set[str] = set()
        """Verbs that were allowed before, in a namespace that existed."""
        self.observed = Observed(BoottimeClock())  # learns of outages. An engine sets its own
        self.date = ("", 0)  # the latest response's header, and when that arrived
        self._runner = None if access.plugin is None else PluginRunner(access.plugin)
        self._credential: PluginCredential | None = None  # the runner's, which `_http` is set up for
        self._unreadable = ""  # why the changed files could not be read, as it was last logged
        self._http = self._connections()
        self._path = access.prefix + GROUP_PATH.format(access.namespace)

    async def log_in(self) -> None:
        """Wait for the exec plugin, if there is one. Its first run may take longer than a call."""
        await self._renew_access(PLUGIN_TIMEOUT_S + 1)

    async def warm_up(self) -> None:
        await self.log_in()
        await self._http.warm_up()

    def until(self, deadline_s: float) -> Leases:
        """The Lease API for one call, until that time of the event loop."""
        return Leases(self, deadline_s)

    def count_lost_connections(self) -> int:
        return self._http.count_lost_connections()

    def close_idle(self) -> None:
        self._http.close_idle()

    async def close(self) -> None:
        await self._http.close()
        if self._runner is not None:
            await self._runner.close()
        # A TLS connection closes one turn of the event loop later, and the loop may end right after this.
        await sleep(0)

    def path(self, name: str = "", query: Mapping[str, str] | None = None) -> str:
        return self._path + (f"/{name}" if name else "") + (f"?{urlencode(query)}" if query else "")

    async def ask(
        self, method: str, target: str, body: object, timeout: float, *, afresh: bool = False
    ) -> HttpResponse:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout
        credential = await self._renew_access(timeout, afresh=afresh)
        data = b"" if body is None else json.dumps(body).encode()
        headers = self.headers()
        sightings, now_ns = self.observed.sightings, self.observed.now_ns
        sightings.asking(now_ns())
        try:
            reply = await self._http.request(method, target, headers, data, timeout=deadline_s - loop.time())
        except EngineUnavailable, OutcomeUnknown:
            self.access.distrust()  # a proxy rejects an expired certificate in the TLS handshake
            sightings.failed()
            raise
        if reply.status == 401:
            self._rejected(credential)
        elif reply.status >= 500:
            self._http.close_idle()  # behind a balancer, a new connection may reach an API server that has its etcd
            sightings.failed()
        elif reply.status not in (403, 429):  # an API server also sends these while it starts
            sightings.responded(now_ns())
            self.date = (reply.headers.get("date", ""), now_ns())
        return reply

    def _rejected(self, credential: PluginCredential | None) -> None:
        self.access.distrust()
        if self._runner is not None and credential is not None:
            self._runner.rejected(credential)

    def headers(self) -> dict[str, str]:
        headers = {
            "Accept": "application/json",
            "Content-Type": "application/json",
            "User-Agent": "incumbent",
        }
        if token := (self._credential.token if self._credential else self.access.token()):
            headers["Authorization"] = f"Bearer {token}"
        return headers

    def judged(self, verb: str, error: Exception) -> Exception:
        """Turn a refusal of a verb that was allowed before into EngineUnavailable, since it may be temporary: a starting API server
        answers before it has read all Roles (kubernetes/kubernetes#121635), and an operator may restore a Role."""
        if isinstance(error, Unauthorized):
            return error
        if verb in self.done and isinstance(error, NotAllowed | InvalidInput):
            return EngineUnavailable(f"a permission that worked earlier is now denied: {error}")
        return error

    async def watch(
        self, revision: int, selector: str, *, seconds: int, slack_s: float
    ) -> AsyncIterator[dict[str, Any]]:
        """The events after a revision, for `seconds`. Raises Gone, WatchRefused, EngineUnavailable."""
        query = {
            "resourceVersion": str(revision),
            "labelSelector": selector,
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(seconds),
        }
        async for line in self._watched(query, seconds + slack_s):
            if not line:
                continue
            event = parsed(line)
            if event.get("type") == "ERROR":
                if event.get("object", {}).get("code") == 410:
                    raise Gone
                raise EngineUnavailable(f"the watch failed: {event.get('object', {}).get('message')}")
            yield event

    async def try_watch(self, timeout_s: float) -> None:
        """Open a watch and close it, to find out whether it is allowed. Raises EngineUnavailable and the errors of `refusal`."""
        query = {"fieldSelector": f"metadata.name={PROBE}", "timeoutSeconds": "1"}
        try:
            async with aclosing(self._watched(query, timeout_s)) as lines:
                await anext(lines)
        except WatchRefused as refused:
            raise refused.error from None

    async def _watched(self, query: Mapping[str, str], silence_s_max: float) -> AsyncGenerator[bytes]:
        """Yields an empty line when the API server has accepted the watch, and then the watch's lines."""
        credential = await self._renew_access(silence_s_max)
        target = self.path(query={"watch": "1", **query})
        status = 0
        retry_after_s = 0.0
        async with aclosing(
            self._http.lines(target, self.headers(), silence_s_max=silence_s_max)  # type: ignore[type-var]
        ) as items:
            async for item in items:
                if isinstance(item, ResponseHead):
                    status = item.status
                    retry_after_s = parse_retry_after(item.headers) or 0.0
                    if status == 401:
                        self._rejected(credential)
                    if status == 200:
                        self.done.add("watch")
                        yield b""
                elif status == 200:
                    yield item
                else:
                    raise self._watch_error(status, item, retry_after_s)
        if status != 200:
            raise self._watch_error(status, b"", retry_after_s)

    def _watch_error(self, status: int, body: bytes, retry_after_s: float) -> Exception:
        error = self.judged("watch", refusal("watch", status, body))
        return error if isinstance(error, Gone) else WatchRefused(error, retry_after_s)

    def _connections(self) -> HttpClient:
        access = self.access
        tls = access.tls and ((self._credential and self._credential.tls) or access.tls)
        return HttpClient(access.host, access.port, tls, access.server_name)

    async def _reconnect(self) -> None:
        former, self._http = self._http, self._connections()
        await former.close()  # closes idle connections; requests under way finish

    async def _renew_access(self, timeout_s: float, *, afresh: bool = False) -> PluginCredential | None:
        """Returns the exec plugin's credentials for the next request, if there is a plugin."""
        await self._reread_files()
        if self._runner is None:
            return None
        credential = await self._runner.get(timeout_s, afresh=afresh)
        before, self._credential = self._credential, credential
        if credential.tls is not (before and before.tls):
            await self._reconnect()
        return credential

    async def _reread_files(self) -> None:
        """Read certificates again that were replaced, for new connections."""
        if not self.access.has_changed():
            return
        try:
            access = reopen_access(self.access)
        except InvalidInput as error:  # perhaps it is being written
            if str(error) != self._unreadable:
                logger.warning(
                    "the credentials have changed but cannot be read, so the previous ones are still used: %s",
                    error,
                )
            self._unreadable = str(error)
            return
        self.access, former, self._unreadable = access, self._runner, ""
        if former is not None and access.plugin is not None:
            former.replace(access.plugin)
        else:
            self._runner = None if access.plugin is None else PluginRunner(access.plugin)
            self._credential = None
        await self._reconnect()
        if former is not None and former is not self._runner:
            await former.close()


class Leases:
    """The Leases of one namespace. Methods raise EngineUnavailable, Overloaded, NotAllowed (nothing was done), OutcomeUnknown, and
    the errors of `refusals`."""

    def __init__(self, server: ApiServer, deadline_s: float) -> None:
        self._server = server
        self._deadline_s = deadline_s
        self.may_have_updated = False
        self.wrote = False
        """Whether any change was acknowledged. After that, a failure no longer means that nothing was done."""

    async def get(self, name: str) -> Lease:
        return await self._call("get", "GET", self._server.path(name))

    async def find(self, name: str) -> Lease | None:
        try:
            return await self.get(name)
        except NotThere:
            return None

    async def list(self, selector: str, *, page: int = PAGE, since: int = 0) -> Listed:
        """The Leases at one revision, which is not older than this call, or than `since`.

        Without `since` the server asks a quorum, for which it waits up to 0.1 s while others write to the cluster. With `since` it
        answers from its watch cache, as soon as that has reached the revision.
        """
        while True:
            try:
                return await self._pages(selector, page, since)
            except Gone:  # the revision of the next page was compacted
                await self._pause(
                    READ_PAUSE_S, EngineUnavailable("the revision was compacted before all pages were read")
                )

    async def _pages(self, selector: str, page: int, since: int) -> Listed:
        leases: list[Lease] = []
        cursor = ""
        while True:
            listed, cursor = await self.page(selector, cursor, limit=page, since=since)
            leases += listed.leases
            if not cursor:
                return Listed(listed.revision, tuple(leases))

    async def page(
        self, selector: str, cursor: str, *, limit: int = PAGE, since: int = 0
    ) -> tuple[Listed, str]:
        """One page of `list`, and the cursor of the next. The first and the last cursor are empty. Raises Gone."""
        query = {"labelSelector": selector, "limit": str(limit)}
        if cursor:
            query["continue"] = cursor
        elif since:
            query |= {"resourceVersion": str(since), "resourceVersionMatch": "NotOlderThan"}
        answer = await self._call("list", "GET", self._server.path(query=query), kind="LeaseList")
        # The items of a list lack apiVersion and kind.
        leases = tuple(
            {**lease, "apiVersion": API_VERSION, "kind": "Lease"} for lease in answer["items"] or ()
        )
        metadata = answer["metadata"]
        return Listed(as_revision(metadata["resourceVersion"]), leases), metadata.get("continue") or ""

    async def create(self, lease: Lease) -> Lease:
        return await self._call("create", "POST", self._server.path(), lease)

    async def update(self, lease: Lease) -> Lease:
        """Replace the Lease, if it still has the version in `lease`. Reports a failure to `engines.expiry`."""
        observed = self._server.observed
        try:
            return await self._call("update", "PUT", self._server.path(name_of(lease)), lease)
        except (EngineUnavailable, OutcomeUnknown, Overloaded, Unsupported) as error:
            # etcd applies the write that fills it, and reports an error.
            if isinstance(error, OutcomeUnknown | StoreFull):
                self.may_have_updated = True
            observed.sightings.write_failed(observed.now_ns())
            raise
        except NotAllowed:
            observed.sightings.write_denied(observed.now_ns())
            raise

    async def renew(self, lease: Lease) -> Lease:
        """Like `update`, for a renewal or a probe. Its success ends an outage."""
        sightings = self._server.observed.sightings
        now_ns = self._server.observed.now_ns
        asked_ns = now_ns()
        try:
            updated = await self.update(lease)
        except asyncio.CancelledError:
            sightings.write_failed(now_ns())
            raise
        except Unsupported as error:
            # The server has accepted this Lease before, so an admission policy has changed, and may change back.
            raise EngineUnavailable(
                f"an update of the Lease {name_of(lease)} was rejected: {error}"
            ) from error
        sightings.renewed(asked_ns, now_ns())
        return updated

    async def delete(self, lease: Lease) -> None:
        """Delete this Lease, whatever its version. It may be gone already."""
        options = {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid_of(lease)}}
        try:
            await self._call("delete", "DELETE", self._server.path(name_of(lease)), options, kind="")
        except NotThere, Conflict:
            return

    async def delete_unchanged(self, name: str, uid: str, version: int) -> None:
        """Delete the Lease if it still has this version. Raises Conflict, NotThere."""
        preconditions = {"uid": uid, "resourceVersion": str(version)}
        options = {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions}
        await self._call("delete", "DELETE", self._server.path(name), options, kind="")

    async def attempt(self, verb: str) -> None:
        """Send a request without an effect that needs this right. Raises NotAllowed, InvalidInput when the namespace does not
        exist, EngineUnavailable, Overloaded."""
        one, probe = self._server.path(PROBE, DRY_RUN), new_lease(PROBE, {}, {}, {})
        try:
            match verb:
                case "get":
                    await self.get(PROBE)
                case "list":
                    await self._call(verb, "GET", self._server.path(query={"limit": "1"}), kind="LeaseList")
                case "watch":
                    await self._server.try_watch(self._deadline_s - asyncio.get_running_loop().time())
                case "create":
                    await self._call(verb, "POST", self._server.path(query=DRY_RUN), probe)
                case "update":
                    probe["metadata"]["uid"] = PROBE_UID
                    await self._call(verb, "PUT", one, probe)
                case "delete":
                    await self._call(verb, "DELETE", one, kind="")
                case _:
                    raise AssertionError(verb)
        except Conflict, Exists, NotThere, Unsupported:
            pass  # a missing right is refused before that; some admission webhooks do not support dry runs
        except OutcomeUnknown as error:
            raise EngineUnavailable(f"the request to the API server failed: {error}") from error

    async def version(self) -> str:
        """The server's version."""
        said = await self._call("version", "GET", self._server.access.prefix + "/version", kind="")
        return str(said.get("gitVersion", "unknown"))

    async def _call(
        self, verb: str, method: str, target: str, body: object = None, *, kind: str = "Lease"
    ) -> dict[str, Any]:
        """Send a request. An answer of another `kind` does not come from an API server, and is never a success."""
        loop = asyncio.get_running_loop()
        afresh = False
        while True:
            timeout = self._deadline_s - loop.time()
            if timeout <= 0:
                raise EngineUnavailable("the API server did not respond in time")
            try:
                reply = await self._server.ask(method, target, body, timeout, afresh=afresh)
                if reply.status in (200, 201, 202):
                    answer = parsed(reply.body)
                    if kind and answer.get("kind") != kind:
                        raise OutcomeUnknown(
                            f"expected a {kind} in the response, but got {str(answer)[:100]}"
                        )
                    self.wrote = self.wrote or method != "GET"
                    self._server.done.add(verb)
                    return answer
            except OutcomeUnknown as error:
                if method != "GET":
                    raise
                await self._pause(
                    READ_PAUSE_S, EngineUnavailable(f"the API server's response cannot be read: {error}")
                )
                continue
            if reply.status == 401 and not afresh:
                afresh = True
                continue
            refused = self._server.judged(verb, refusal(verb, reply.status, reply.body))
            wait_s = parse_retry_after(reply.headers)
            if isinstance(refused, StoreFull):
                raise refused
            if isinstance(refused, Overloaded):
                await self._pause(RETRY_AFTER_DEFAULT_S if wait_s is None else wait_s, refused)
            elif isinstance(refused, OutcomeUnknown) and method == "GET":
                await self._pause(READ_PAUSE_S if wait_s is None else wait_s, EngineUnavailable(str(refused)))
            elif isinstance(refused, OutcomeUnknown) and wait_s is not None:
                # The caller finds out what became of it, and waits as long as Retry-After says.
                await self._pause(wait_s, refused)
                raise refused
            else:
                raise refused

    async def _pause(self, seconds: float, refused: Exception) -> None:
        """Wait, or raise at once when that would exceed the deadline."""
        if asyncio.get_running_loop().time() + seconds >= self._deadline_s:
            raise refused
        await sleep(seconds)
