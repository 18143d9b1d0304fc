"""Find the API server and its credentials: by the pod's service account, or by a kubeconfig."""

import os
from pathlib import Path
from typing import Final

from incumbent.engines.kubernetes.credentials import ApiAccess
from incumbent.engines.kubernetes.kubeconfig import read_access
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.engines.tls import checking_context
from incumbent.errors import InvalidInput

SERVICE_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def open_access(settings: KubernetesSettings) -> ApiAccess:
    """Read what `settings` name. Raises InvalidInput when it cannot be read or is not supported."""
    access = read_access(settings) if settings.kubeconfig else _from_pod(settings)
    access.settings = settings
    return access


def reopen_access(access: ApiAccess) -> ApiAccess:
    """Read the files again. Raises InvalidInput, also when they name another server: an election cannot move."""
    assert access.settings is not None
    found = open_access(access.settings)
    if access.location != found.location:
        raise InvalidInput("kubeconfig", "now specifies a different server or namespace", "connect again")
    return found


def _from_pod(settings: KubernetesSettings) -> ApiAccess:
    host = os.environ.get("KUBERNETES_SERVICE_HOST", "")
    port = os.environ.get("KUBERNETES_SERVICE_PORT") or "443"
    if not host or not port.isdecimal():
        raise InvalidInput(
            "url", "this process is not running in a pod", "specify a kubeconfig with ?kubeconfig=/path"
        )
    authorities = SERVICE_ACCOUNT / "ca.crt"
    try:
        tls = checking_context(str(authorities))
        own = (SERVICE_ACCOUNT / "namespace").read_text().strip()
    except OSError as error:
        raise InvalidInput(
            "url",
            f"the pod's service account in {SERVICE_ACCOUNT} cannot be read: {error}",
            "mount its token (automountServiceAccountToken)",
        ) from error
    return ApiAccess(
        host,
        int(port),
        "",
        tls,
        host,
        settings.namespace or own,
        token_file=SERVICE_ACCOUNT / "token",
        files=(authorities,),
    )
