"""The reference to a session on Kubernetes: where this host finds the credentials, and the session's Lease. Holds no credentials
itself."""

from incumbent.engines.kubernetes.leases import SESSION
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.engines.reference import PackedReference


class KubernetesReference(PackedReference, frozen=True, array_like=True):
    scheme = "kubernetes"
    too_long = ("url", "use a shorter path for the kubeconfig")

    settings: KubernetesSettings
    name: str
    uid: str  # tells it from a later session of the same name

    def is_valid(self) -> bool:
        return self.name.startswith(SESSION) and bool(self.uid)

    def __repr__(self) -> str:
        return f"KubernetesReference({self.settings!r})"
