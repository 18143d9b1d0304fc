"""Read the URL of a Kubernetes namespace, and find the kubeconfig when the URL names none."""

import os
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import msgspec

from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput

OPTIONS: Final = ("kubeconfig", "context", "timeout")
EXAMPLE: Final = "kubernetes://namespace?kubeconfig=/path"
TIMEOUT_S: Final = 5.0


class KubernetesSettings(msgspec.Struct, frozen=True, array_like=True):
    """What a URL says: a kubeconfig or none, a context, a namespace. Holds no secret."""

    kubeconfig: str  # a path, or several as in $KUBECONFIG; "" = the pod's service account
    context: str  # "" = the current one
    namespace: str

    def located(self) -> KubernetesSettings:
        """These settings with the kubeconfig that `find_settings` finds. Raises InvalidInput."""
        return find_settings(self.kubeconfig, self.context, self.namespace)

    def url(self, namespace: str) -> str:
        """The URL with these settings."""
        options = {"kubeconfig": self.kubeconfig, "context": self.context}
        query = urlencode({name: value for name, value in options.items() if value}, safe="/:")
        return f"kubernetes://{namespace}" + (f"?{query}" if query else "")


def parse(url: str | EngineUrl) -> tuple[KubernetesSettings, float]:
    """Where the Leases are, and how long a call may take in seconds. Raises InvalidInput."""
    given, timeout_s = parse_text(url)
    return given.located(), timeout_s


def parse_text(url: str | EngineUrl) -> tuple[KubernetesSettings, float]:
    """Like `parse`, but does not look for the kubeconfig."""
    parsed = read_url(url)
    parsed.allow_options(OPTIONS)
    if parsed.user is not None or parsed.password is not None:
        raise InvalidInput(
            "url",
            "contains a user name",
            f"remove it, because credentials come from a kubeconfig or the pod: {EXAMPLE}",
        )
    if len(parsed.hosts) > 1 or parsed.path.strip("/") or any(host.port is not None for host in parsed.hosts):
        raise InvalidInput("url", "contains more than one namespace", f"use {EXAMPLE}")
    namespace = parsed.hosts[0].name if parsed.hosts else ""
    if namespace and (len(namespace) > 63 or not _is_label(namespace)):
        raise InvalidInput(
            "url", f"{namespace[:80]!r} is not a valid namespace", "use lowercase letters, digits and '-'"
        )
    options = parsed.options
    settings = KubernetesSettings(options.get("kubeconfig", ""), options.get("context", ""), namespace)
    return settings, parsed.seconds("timeout", TIMEOUT_S)


def _is_label(text: str) -> bool:
    return (
        all(c.isascii() and (c.islower() or c.isdigit() or c == "-") for c in text)
        and text[0] != "-"
        and text[-1] != "-"
    )


def find_settings(kubeconfig: str, context: str, namespace: str) -> KubernetesSettings:
    """What to read when the URL does not say it: the pod's service account, then $KUBECONFIG, then ~/.kube/config.

    Raises InvalidInput when none of them exists.
    """
    if not kubeconfig and os.environ.get("KUBERNETES_SERVICE_HOST") and not context:
        return KubernetesSettings("", "", namespace)
    if kubeconfig:
        named = [kubeconfig]
    else:
        named = [path for path in os.environ.get("KUBECONFIG", "").split(os.pathsep) if path]
    paths = [Path(path) for path in named] or [Path.home() / ".kube" / "config"]
    found = [str(path.absolute()) for path in paths if path.is_file()]
    if not found:
        several = "are not files" if len(paths) > 1 else "is not a file"
        raise InvalidInput(
            "kubeconfig",
            f"{os.pathsep.join(map(str, paths))} {several}, and this process is not running in a pod",
            "specify a kubeconfig with ?kubeconfig=/path",
        )
    return KubernetesSettings(os.pathsep.join(found), context, namespace)
