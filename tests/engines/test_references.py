"""References to sessions: resume files and guardians of another release hold them, so their bytes stay."""

import json
from pathlib import Path

import msgspec
import pytest

from incumbent.engines.cluster.reference import ClusterReference
from incumbent.engines.etcd.reference import EtcdReference
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.engines.kubernetes.reference import KubernetesReference
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.engines.local.reference import LocalReference
from incumbent.engines.reference import Reference, body
from incumbent.engines.zookeeper.reference import ZooKeeperReference
from incumbent.errors import InvalidInput
from incumbent.ids import LeaseId

WRITTEN = json.loads((Path(__file__).parent / "stored" / "references-d909ef1.json").read_text())
ID = bytes(range(16))
REFERENCES = {
    "cluster": ClusterReference(
        "app", LeaseId(7), 3, 4, {"a": ("::1", 7001), "b": ("host", 7002)}, ("cert", "key", "ca")
    ),
    "etcd": EtcdReference(9, LeaseId(8), EtcdSettings((("h", 2379),), "me", "hush", ("ca", "", ""))),
    "kubernetes": KubernetesReference(
        KubernetesSettings("/home/me/.kube/config", "", "apps"), "incumbent-s-x", "uid"
    ),
    "local": LocalReference(ID, ID[::-1], "/var/lib/app"),
    "postgresql": Reference("postgresql", ID, "postgresql://me:hush@h/db"),
    "redis": Reference("redis", ID, "redis://h:6379/0?accept=advisory"),
    "zookeeper": ZooKeeperReference(
        "/r", "/r/.incumbent/sessions/x", 1 << 63, ID, 5.0, 1.0, 6000, (("h", 2181),), ("ca", None, None)
    ),
}


def read(scheme: str, ref: bytes):
    known = REFERENCES[scheme]
    return known.from_bytes(ref, scheme) if isinstance(known, Reference) else known.from_bytes(ref)


@pytest.mark.parametrize("scheme", REFERENCES)
def test_references_that_d909ef1_wrote_are_read(scheme: str) -> None:
    written = bytes.fromhex(WRITTEN[scheme])
    assert read(scheme, written) == REFERENCES[scheme]
    if scheme in ("etcd", "zookeeper"):  # these have one more field since, which earlier releases ignore
        then, now = (
            msgspec.msgpack.decode(body(ref, scheme)) for ref in (written, REFERENCES[scheme].to_bytes())
        )
        assert now[:-1] == then
    else:
        assert REFERENCES[scheme].to_bytes() == written


@pytest.mark.parametrize("scheme", REFERENCES)
def test_a_reference_to_another_engines_session_is_refused(scheme: str) -> None:
    for other, reference in REFERENCES.items():
        if other != scheme:
            with pytest.raises(InvalidInput, match=f"ref: is not a reference to a session on {scheme}://"):
                read(scheme, reference.to_bytes())
