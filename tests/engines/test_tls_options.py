"""etcd, Redis, ZooKeeper and the cluster read the same TLS options, and reload renewed certificates."""

from pathlib import Path

import pytest

from incumbent.engines import cluster, etcd, registry
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.tls import ClientTls
from incumbent.engines.zookeeper import settings as zookeeper
from incumbent.errors import InvalidInput
from tests.net.certificates import Authority

READERS = {
    "etcd": lambda url: ClientTls(*(file or None for file in etcd.parse(url)[0].tls)),
    "redis": lambda url: RedisSettings.parse(url).tls,
    "zookeeper": lambda url: zookeeper.parse_text(url).tls,
}


@pytest.mark.parametrize("scheme", READERS)
@pytest.mark.parametrize(
    ("query", "files"),
    [
        ("tls=1", (None, None, None)),
        ("tls_ca=a", ("a", None, None)),
        ("tls_certificate=c&tls_key=k", (None, "c", "k")),
        ("tls=1&tls_ca=a&tls_certificate=both", ("a", "both", "both")),
    ],
)
def test_valid_options(scheme, query, files):
    tls = READERS[scheme](f"{scheme}://h?{query}")
    expected = tuple(file and str(Path(file).absolute()) for file in files)
    assert (tls.ca or None, tls.certificate, tls.key) == expected


@pytest.mark.parametrize("scheme", [*READERS, "cluster"])
@pytest.mark.parametrize("query", ["tls=yes", "tls=0&tls_ca=a"])
def test_invalid_options(scheme, query):
    with pytest.raises(InvalidInput, match="^tls: "):
        READERS.get(scheme, registry.check_url)(f"{scheme}://h:1?{query}")


@pytest.mark.parametrize("scheme", ["etcd", "zookeeper", "cluster", "redis"])
def test_a_key_needs_a_certificate(scheme):
    with pytest.raises(InvalidInput, match="^tls_certificate: is missing"):
        READERS.get(scheme, registry.check_url)(f"{scheme}://h:1?tls_key=k")


def test_a_cluster_needs_its_own_certificates():
    url = "cluster:///data?cluster=c&node=a&peers=a@h:1&tls=1"
    assert cluster.parse(f"{url}&tls_ca=a&tls_certificate=c&tls_key=k").tls.key.name == "k"
    for query in ("", "&tls_ca=a", "&tls_certificate=c&tls_key=k"):
        with pytest.raises(InvalidInput, match="is missing"):
            cluster.parse(url + query)


def test_renewed_files_are_reloaded_and_broken_ones_are_not(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("incumbent.net.tls.LOOK_INTERVAL_S", 0.0)
    authority = Authority(tmp_path / "ca")
    files, renewal = authority.issue("client"), authority.issue("renewal")
    tls = ClientTls(str(files.ca), str(files.certificate), str(files.key))
    first = tls.context()
    assert tls.context() is first
    renewal.certificate.replace(files.certificate)
    renewal.key.replace(files.key)
    renewed = tls.context()
    assert renewed is not first
    files.certificate.write_text("garbage")
    assert tls.context() is renewed
    assert "the old certificate stays in use" in caplog.text


@pytest.mark.parametrize(
    ("broken", "field"), [("ca", "tls_ca"), ("certificate", "tls_certificate"), ("key", "tls_certificate")]
)
def test_an_unusable_file_is_named(tmp_path, broken, field):
    files = Authority(tmp_path / "ca").issue("client")
    getattr(files, broken).write_text("garbage")
    with pytest.raises(InvalidInput) as caught:
        ClientTls(str(files.ca), str(files.certificate), str(files.key)).context()
    assert caught.value.field == field
    assert str(getattr(files, broken)) in caught.value.problem
