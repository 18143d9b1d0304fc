"""The engine on Kubernetes: Leases of `coordination.k8s.io/v1` in one namespace, shared with client-go's candidates.

    kubernetes://namespace?kubeconfig=/home/me/.kube/config&context=prod&timeout=5

Without a namespace: the pod's own, or the context's. Without a kubeconfig: the pod's service account; outside of a pod,
$KUBECONFIG or ~/.kube/config.
"""

import os
from importlib.util import find_spec
from pathlib import Path

from incumbent.engines.api import Engine
from incumbent.engines.kubernetes.settings import OPTIONS, KubernetesSettings, parse, parse_text
from incumbent.errors import InvalidInput, Unsupported
lazy from incumbent.engines.kubernetes.engine import KubernetesEngine

__all__ = ["OPTIONS", "check_driver", "connect", "open_engine", "parse", "read_settings"]

read_settings = parse_text


def check_driver(settings: tuple[KubernetesSettings, float]) -> None:
    """Raises Unsupported if the kubeconfig is YAML and PyYAML is missing."""
    if find_spec("yaml") is not None:
        return
    try:
        paths = settings[0].located().kubeconfig.split(os.pathsep)
        contents = [Path(path).read_bytes().strip() for path in paths if path]
    except InvalidInput, OSError:
        return  # the kubeconfig may be written before the first connection
    if any(content and not content.startswith(b"{") for content in contents):
        raise Unsupported("a YAML kubeconfig needs PyYAML: pip install pyyaml")


async def connect(url: str) -> Engine:
    """Open the engine on the namespace that `url` names, which must exist.

    Raises InvalidInput for a wrong URL or kubeconfig, EngineUnavailable when the API server does not answer, NotAllowed when
    the Role is missing, Unsupported when its resourceVersions are no integers.
    """
    return await open_engine(read_settings(url))


async def look(url: str) -> Engine:
    """As `connect`, but the Role needs only get, list and watch."""
    return await open_engine(read_settings(url), look=True)


async def open_engine(settings: tuple[KubernetesSettings, float], *, look: bool = False) -> Engine:
    given, timeout_s = settings
    return await KubernetesEngine.open(given.located(), call_timeout_s=timeout_s, look=look)
