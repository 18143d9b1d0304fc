"""Routes the traffic of a Kubernetes Service to the leader only.

For example::

    async def work(term):
        async with leader_endpoint("kubernetes://my-app", "scheduler", term):
            await serve()

The leader writes its address and fencing token into an EndpointSlice, so a partitioned former leader can't
take the traffic back.
"""

import asyncio
import ipaddress
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from random import Random
from typing import Any, Final

from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.client import ApiServer
from incumbent.engines.kubernetes.refusals import parsed
from incumbent.engines.kubernetes.settings import parse
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    StaleToken,
    Unsupported,
)
from incumbent.leadership.support.environment import until_answered
from incumbent.leadership.term import Term
from incumbent.system.tasks import start_task
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

__all__ = ["leader_endpoint"]

logger = get_logger(__name__)
PATH: Final = "{}/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices/{}"
ANNOTATION: Final = "incumbent/token"
REPAIR_INTERVAL_S: Final = 10.0
"""How often the leader checks the slice, which is emptied when its manifest is applied again."""
LEAVE_S_MAX: Final = 1.0
"""How long the end of the block waits for the API server. The next leader replaces the address anyway."""


@asynccontextmanager
async def leader_endpoint(
    url: str, name: str, term: Term, *, address: str | None = None
) -> AsyncIterator[None]:
    """Make this process the only endpoint of an EndpointSlice during the ``async with`` block.

    Temporary errors are retried until the term ends.

    Args:
        url: A ``kubernetes://`` URL.
        name: The name of an existing EndpointSlice. Its ports are left unchanged.
        term: The current term.
        address: The IP address to publish. The default is ``$POD_IP``.

    Raises:
        StaleToken: A later leader has already written the slice.
        InvalidInput: The address is unknown, or the API server rejected the update. A rejection can also
            raise `NotAllowed` or `Unsupported`.
    """
    address = address or os.environ.get("POD_IP")
    if not address:
        raise InvalidInput("address", "is not known", "pass it, or set POD_IP from the field status.podIP")
    settings, timeout_s = parse(url)
    endpoints = _Endpoints(ApiServer(open_access(settings)), name, term.token, timeout_s)
    try:
        await until_answered(lambda: endpoints.write(address), Random())
        repairing = start_task(endpoints.repair(address, term), name=f"incumbent-endpoint-{name}")
        try:
            yield
        finally:
            repairing.cancel()
            await asyncio.wait({repairing})
            with suppress(IncumbentError, TimeoutError):
                async with asyncio.timeout(LEAVE_S_MAX):
                    await endpoints.write(None)
    finally:
        await endpoints.server.close()


class _Endpoints:
    """The endpoints of one EndpointSlice, as one leader writes them."""

    def __init__(self, server: ApiServer, name: str, token: int, timeout_s: float) -> None:
        self.server = server
        self._name = name
        self._token = token
        self._timeout_s = timeout_s
        self._path = PATH.format(server.access.prefix, server.access.namespace, name)

    async def repair(self, address: str, term: Term) -> None:
        """Restore the address whenever something else removes it. Runs until cancelled."""
        while True:
            await sleep(REPAIR_INTERVAL_S)
            try:
                if term.is_valid and await self.write(address):
                    logger.warning("EndpointSlice %s was overwritten; restored %s", self._name, address)
            except (IncumbentError, TimeoutError) as error:
                logger.warning("cannot check EndpointSlice %s: %r", self._name, error)

    async def write(self, address: str | None) -> bool:
        """Set or clear the endpoint, and return whether that changed the slice.

        The update is conditional on the version read, so a late request cannot overwrite a newer one.
        Raises EngineUnavailable on a conflict.
        """
        found = await self._ask("GET")
        notes = found["metadata"].setdefault("annotations", {})
        highest = int(notes.get(ANNOTATION, "0"))
        if highest > self._token:
            raise StaleToken(self._name, self._token, highest)
        endpoints = []
        if address is not None:
            _check_address(address, found.get("addressType"))
            # Kubernetes treats a missing condition as ready, but some ingress controllers do not.
            conditions = {"ready": True, "serving": True, "terminating": False}
            endpoints.append({"addresses": [address], "conditions": conditions})
        if highest == self._token and found.get("endpoints") == endpoints:
            return False
        notes[ANNOTATION] = str(self._token)
        await self._ask("PUT", found | {"endpoints": endpoints})
        return True

    async def _ask(self, method: str, body: object = None) -> dict[str, Any]:
        reply = await self.server.ask(method, self._path, body, self._timeout_s)
        said = parsed(reply.body)
        if reply.status == 200 and said.get("kind") == "EndpointSlice":
            return said
        what = (
            f"EndpointSlice {self._name}: the API server responded with {reply.status}: {said.get('message')}"
        )
        match reply.status:
            case 403:
                raise NotAllowed(f"{what}. Grant this user the verbs get and update on it")
            case 404 if said.get("details", {}).get("name") == self._name:
                raise InvalidInput(
                    "name",
                    f"is not an existing EndpointSlice: {self._name!r}",
                    "create it in the Service's namespace",
                )
            case 401 | 409 | 429:
                raise EngineUnavailable(what)
            case 422:
                raise InvalidInput("address", f"was rejected: {what}", "use the pod's own IP address")
            case 400 | 405 | 406 | 413 | 415 if said.get("kind") == "Status":
                raise Unsupported(what)
            case _:
                raise OutcomeUnknown(what)


def _check_address(address: str, address_type: str | None) -> None:
    try:
        actual = f"IPv{ipaddress.ip_address(address).version}"
    except ValueError:
        actual = "FQDN"
    if address_type not in (None, actual):
        raise InvalidInput(
            "address",
            f"{address!r} does not match the slice's addressType, {address_type}",
            "pass an address of that type, or create the slice with another addressType",
        )
