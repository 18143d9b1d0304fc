"""``make servers``: fetch and build everything that the tests start, so that no test waits for it."""

from functools import partial

from bench.rivals import etcd as etcd_baseline

from tests.platforms import workflow
from tests.servers import (
    apiservers,
    browser,
    etcd,
    haproxy,
    pgbouncer,
    postgres,
    prometheus,
    redis,
    stalls,
    zookeeper,
)
from tests.servers.packages import debian, fetch_all, tool
from tests.surroundings import programs

NEEDED = {
    f"Redis {redis.VERSION}": redis.program,
    f"PostgreSQL {postgres.VERSION}": partial(postgres._programs, postgres.VERSION),
    "HAProxy": partial(debian, *haproxy.PACKAGES),
    "strace": partial(debian, *stalls.PACKAGES),
    "PgBouncer": partial(debian, *pgbouncer.PACKAGES),
    f"ZooKeeper {zookeeper.VERSION}": partial(zookeeper._jars, zookeeper.VERSION),
    **{name: partial(tool, name) for name in ("java", "zsh", "fish")},
    **{f"Python {version}": partial(programs.other_python, version) for version in programs.OTHERS},
    "gevent, uvloop and others": partial(programs.installed, programs.PACKAGES),
    "uWSGI": programs.uwsgi,
    "actionlint": workflow.actionlint,
    "Chromium": browser.chromium,
    "axe-core": browser.axe,
    "Prometheus": prometheus.program,
    "grpcio": etcd_baseline._grpc,
    "h2load": partial(debian, *etcd_baseline.H2LOAD_PACKAGES),
    **{f"etcd {version}": partial(etcd.program, "etcd", version) for version in etcd.VERSIONS},
    f"Kubernetes API server {apiservers.VERSION}": apiservers.program,
}

if __name__ == "__main__":
    fetch_all(NEEDED)
