"""Under gevent, our background work runs on real threads, and waiting greenlets yield. The programs are in `greenlets.py`."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
import trustme

import incumbent.blocking
from incumbent.recipes.blocking import Lock
from tests.engines.zookeeper.service import PATIENT
from tests.engines.zookeeper.test_tls import HANDSHAKE_TIMEOUT_S, _for_java
from tests.net.certificates import Authority
from tests.net.ports import free_addresses
from tests.servers.etcd import etcd
from tests.servers.every import EVERY
from tests.servers.kubernetes import fake_api_server
from tests.servers.redis import DEBIAN, redis
from tests.servers.zookeeper import zookeeper
from tests.surroundings.programs import CORE, HERE, OTHERS, PACKAGES, SRC, installed, other_python

PATIENCE_S = 60
"""Half of the programs' long TTL."""
GEVENT = tuple(package for package in PACKAGES if package.startswith("gevent"))
SLOW, LONG = pytest.mark.slow, pytest.mark.long
pytestmark = [pytest.mark.linux, pytest.mark.timeout(300)]


def run(program, url, when="first", python=sys.executable):
    packages = installed(PACKAGES) if python == sys.executable else installed(GEVENT + CORE, python)
    done = subprocess.run(
        [python, HERE / "greenlets.py", when, program, url],
        env=os.environ | {"PYTHONPATH": f"{SRC}{os.pathsep}{packages}"},
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_S, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout


def passes(*arguments, **options):
    code, output = run(*arguments, **options)
    assert (code, output) == (0, ""), output


def is_replaced_before_its_ttl(url, when="first"):
    assert run("dies", url, when) == (-signal.SIGKILL, "")
    with (
        incumbent.blocking.connect(url, guardian=False) as cluster,
        Lock(cluster, "dead", fenced=True).try_hold(PATIENCE_S) as term,
    ):
        assert term is not None


@pytest.fixture
def url(tmp_path):
    return f"local://{tmp_path}/elections"


def marked(mark, *values):
    return [pytest.param(value, marks=mark) for value in values]


@pytest.mark.parametrize(
    "when", marked(SLOW, "first", "forked") + marked(LONG, "imported", "connected", "without-threads")
)
def test_greenlets_share_a_lock_and_can_be_interrupted(url, when):
    passes("works", url, when)


@pytest.mark.parametrize(
    "program",
    marked(SLOW, "queries", "forks", "stands_by", "is_dropped", "exits_while_busy", "exits_while_a_loop_runs")
    + marked(SLOW, "reports_how_work_ended", "wakes_a_hub_at_each_line_of_its_end")
    + marked(
        LONG, "leaks_nothing", "closes_in_a_signal_handler", "raises_at_each_line_of_a_wait", "uses_asyncio"
    ),
)
def test_a_patched_program(url, program):
    passes(program, url)


@SLOW
def test_a_background_thread_that_ends_runs_no_finalizer_in_the_main_thread(url):
    passes("leaves_no_finalizer_to_the_main_thread", url)


@pytest.mark.timing
def test_a_greenlet_that_computes_and_logs_keeps_its_lease(url):
    passes("hogs_while_logging", url)


@pytest.mark.parametrize(
    "program", marked(pytest.mark.timing, "is_stuck_waiting") + marked(LONG, "is_stuck_computing")
)
def test_only_the_stuck_greenlet_is_interrupted(url, program):
    passes(program, url)


@contextmanager
def zookeeper_with_long_sessions(directory):
    with zookeeper(directory, 1, *PATIENT) as server:
        yield f"zookeeper://{server.hosts}"


@pytest.mark.long
def test_the_watchdog_kills_a_stuck_process(url):
    assert run("is_killed_when_stuck", url) == (-signal.SIGKILL, "")


@pytest.mark.long
@pytest.mark.parametrize("engine", EVERY)
def test_on_an_engine(engine, tmp_path):
    with {**EVERY, "zookeeper": zookeeper_with_long_sessions}[engine](tmp_path) as url:
        by_name = url.replace("127.0.0.1", "localhost")
        for when in ("first", "connected", "forked"):
            passes("works", by_name, when)
        for program in ("leaks_nothing", "forks", "exits_while_busy", "uses_asyncio"):
            passes(program, by_name)
        passes("hogs", by_name, "imported")
        is_replaced_before_its_ttl(by_name)


@contextmanager
def etcd_with_tls(directory):
    files = Authority(directory / "tls").issue("localhost", "127.0.0.1")
    with etcd(directory, 1, tls=files) as server:
        ((_, port),) = server.clients.values()
        yield f"etcd://localhost:{port}?{query_of(files)}"


@contextmanager
def redis_with_tls(directory):
    files = Authority(directory / "tls").issue("localhost")
    ((_, port),) = free_addresses("tls").values()
    options = (
        "--tls-cert-file",
        files.certificate,
        "--tls-key-file",
        files.key,
        "--tls-ca-cert-file",
        files.ca,
    )
    with redis(directory, "--tls-port", str(port), *map(str, options), version=DEBIAN):
        yield f"rediss://localhost:{port}?accept=advisory&{query_of(files)}"


@contextmanager
def zookeeper_with_tls(directory):
    authority, keystore, ca = trustme.CA(), directory / "server.pem", directory / "ca.pem"
    authority.cert_pem.write_to_path(str(ca))
    keystore.write_bytes(_for_java(authority.issue_cert("localhost", "127.0.0.1")))
    ((host, port),) = free_addresses("tls").values()
    options = (
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        f"secureClientPort={port}",
        f"secureClientPortAddress={host}",
        f"ssl.keyStore.location={keystore}",
        "ssl.keyStore.type=PEM",
        "ssl.clientAuth=none",
    )
    with zookeeper(directory, 1, *PATIENT, *options):
        yield f"zookeeper://localhost:{port}?tls_ca={ca}&timeout={HANDSHAKE_TIMEOUT_S}"


@contextmanager
def kubernetes_with_a_plugin(directory):
    with fake_api_server(directory) as server:
        config = json.loads(Path(server.config).read_text())
        (user,) = config["users"]
        token = Path(user["user"]["tokenFile"]).read_text()
        version = "client.authentication.k8s.io/v1"
        credential = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}}
        plugin = {"apiVersion": version, "command": "echo", "args": [json.dumps(credential)]}
        user["user"] = {"exec": plugin | {"interactiveMode": "Never"}}
        (directory / "plugin.json").write_text(json.dumps(config))
        yield f"kubernetes://default?kubeconfig={directory}/plugin.json"


def query_of(files):
    return f"tls_ca={files.ca}&tls_certificate={files.certificate}&tls_key={files.key}"


@pytest.mark.long
@pytest.mark.parametrize(
    "server", [etcd_with_tls, redis_with_tls, zookeeper_with_tls, kubernetes_with_a_plugin]
)
def test_with_credentials(server, tmp_path):
    with server(tmp_path) as url:
        for when in ("first", "imported", "forked"):
            passes("works", url, when)


@pytest.mark.slow
def test_the_guardian_reports_a_killed_holder(tmp_path):
    with EVERY["redis"](tmp_path) as url:
        is_replaced_before_its_ttl(url)


@pytest.mark.long
@pytest.mark.parametrize("version", OTHERS)
def test_on_another_python(url, version):
    python = other_python(version)
    for when in ("first", "imported", "connected", "forked"):
        passes("works", url, when, python)
    for program in ("leaks_nothing", "forks", "exits_while_busy", "hogs_while_logging", "is_stuck_waiting"):
        passes(program, url, python=python)
