"""Examine an API server for `incumbent doctor`: whether its revisions can be tokens, and which rights are missing."""

import asyncio
import secrets
from typing import Final

from incumbent.engines.api import TTL_MAX_S, TTL_MIN_S
from incumbent.engines.examination import Examination, Finding, Severity, plain_text
from incumbent.engines.expiry import CLOCK_USE
from incumbent.engines.kubernetes import parse
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.client import ApiServer, Conflict, Leases, NotThere
from incumbent.engines.kubernetes.leases import (
    EVERYTHING_BUT_BLOBS,
    KIND,
    OURS,
    new_lease,
    renewed,
    version_of,
)
from incumbent.engines.kubernetes.refusals import missing
from incumbent.engines.kubernetes.rights import missing_rights
from incumbent.engines.kubernetes.tokens import token_number
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, Unsupported

SESSIONS_MANY: Final = 500


async def examine(url: str) -> Examination:
    """Creates, changes and deletes one Lease, if that is allowed. Raises InvalidInput, EngineUnavailable."""
    settings, timeout_s = parse(url)
    server = ApiServer(open_access(settings))
    try:
        await server.log_in()
        leases = server.until(asyncio.get_running_loop().time() + timeout_s)
        version = await _version(leases)
        findings = await _findings(leases)
        fix = "use an https server in the kubeconfig"
        access = server.access
        unencrypted = plain_text("kubernetes", [access.host], fix) if access.tls is None else ()
    finally:
        await server.close()
    return Examination(
        server=f"Kubernetes {version} at {server.access.host}:{server.access.port}, namespace {server.access.namespace}",
        ttl_min_s=TTL_MIN_S,
        ttl_max_s=TTL_MAX_S,
        clock=CLOCK_USE,
        findings=(*findings, *unencrypted),
    )


async def _version(leases: Leases) -> str:
    try:
        return await leases.version()
    except NotAllowed, NotThere, EngineUnavailable:
        return "(unknown version)"


async def _findings(leases: Leases) -> list[Finding]:
    try:
        verbs = await missing_rights(leases)
    except InvalidInput as error:
        return [Finding(Severity.FAULT, "namespace-missing", f"{error.problem}; {error.fix}")]
    if verbs:
        return [Finding(Severity.FAULT, "right-missing", str(missing(*verbs)))]
    return [*await _revisions(leases), *await _crowd(leases)]


async def _revisions(leases: Leases) -> list[Finding]:
    """Check that each change of a Lease has a higher resourceVersion than the one before."""
    try:
        made = await leases.create(
            new_lease(f"{OURS}doctor-{secrets.token_hex(8)}", {KIND: "doctor"}, {}, {})
        )
        try:
            changed = await leases.update(renewed(made))
        except Conflict:  # another client changed this Lease, which is harmless
            changed = await leases.get(made["metadata"]["name"])
        finally:
            await leases.delete(made)
        versions = version_of(made), version_of(changed)
    except Unsupported as error:
        return [Finding(Severity.FAULT, "revisions-unusable", str(error))]
    if token_number(versions[0]) < token_number(versions[1]):
        return []
    words = (
        f"resourceVersions do not increase enough ({versions}) to be used as fencing tokens; use "
        "another engine"
    )
    return [Finding(Severity.FAULT, "revisions-unusable", words)]


async def _crowd(leases: Leases) -> list[Finding]:
    listed = await leases.list(f"{EVERYTHING_BUT_BLOBS},{KIND}=session")
    if len(listed.leases) <= SESSIONS_MANY:
        return []
    words = (
        f"this namespace has {len(listed.leases)} sessions, and every attempt to lead lists them all; use a "
        "separate namespace for each application"
    )
    return [Finding(Severity.WARNING, "many-sessions", words)]
