"""``python -m tests.servers TIER``: fetch and build what the tests of a tier start, so that no test waits for it."""

import sys
from functools import partial

from bench.support.rivals import etcd as etcd_baseline

from tests.contrib.other_packages import FLASK, REDBEAT, UVICORN_STANDARD
from tests.fencing.packages import ASYNC_DRIVERS, DRIVERS, S3
from tests.leadership.campaign.test_work import WITH_UVLOOP
from tests.platforms import workflow
from tests.recipes.test_other_locks_guide import OTHER_LOCKS
from tests.run.test_huey import HUEY
from tests.run.test_limits import KERNEL
from tests.servers import (
    apiservers,
    browser,
    etcd,
    haproxy,
    kubernetes,
    mysql,
    patroni,
    pgbouncer,
    postgres,
    prometheus,
    redis,
    stalls,
    twemproxy,
    unprivileged,
    zookeeper,
)
from tests.servers.packages import debian, fetch_all, is_strict, tool
from tests.surroundings import programs
from tests.surroundings.test_gevent import GEVENT
from tests.surroundings.test_tools import TOOLS

TEST = {
    f"Redis {redis.VERSION}": redis.program,
    f"PostgreSQL {postgres.VERSION}": partial(postgres._programs, postgres.VERSION),
    f"etcd {etcd.VERSION}": partial(etcd.program, "etcd"),
}
if kubernetes.VERSION != kubernetes.FAKE:
    TEST[f"Kubernetes {kubernetes.VERSION}"] = partial(apiservers.program, kubernetes.VERSION)
CI = TEST | {
    f"etcd {etcd.VERSION_DEBIAN}": partial(etcd.program, "etcd", etcd.VERSION_DEBIAN),
    f"MySQL {mysql.VERSION}": mysql.template,
    "MariaDB with Galera": partial(mysql.template, mysql.MARIADB),
    "strace": partial(debian, *stalls.PACKAGES),
    "HAProxy": partial(debian, *haproxy.PACKAGES),
    "Patroni": patroni.packages,
    "PgBouncer": partial(debian, *pgbouncer.PACKAGES),
    f"ZooKeeper {zookeeper.VERSION}": partial(zookeeper._jars, zookeeper.VERSION),
    **{name: partial(tool, name) for name in ("java", "zsh", "fish")},
    **{f"Python {version}": partial(programs.other_python, version) for version in programs.OTHERS},
    "Python for another user": unprivileged.python,
    "gevent, uvloop and others": partial(programs.installed, programs.PACKAGES),
    "uvicorn[standard]": partial(programs.installed, UVICORN_STANDARD),
    "django-redis and tooz": partial(programs.installed, OTHER_LOCKS),
    "PostgreSQL drivers": partial(programs.installed, DRIVERS),
    "Async database drivers": partial(programs.installed, ASYNC_DRIVERS),
    "Flask": partial(programs.installed, FLASK),
    "Chromium": browser.chromium,
    "axe-core": browser.axe,
    "Prometheus": prometheus.program,
}
ALL = CI | {
    "twemproxy": partial(debian, *twemproxy.PACKAGES),
    f"MySQL {mysql.OLDEST}": partial(mysql.template, mysql.OLDEST),
    "mysqlclient": lambda: [
        programs.installed(programs.CORE, str(each)) for each in (mysql.mysqlclient(), sys.executable)
    ],
    "MySQL Connector/Python": partial(programs.installed, mysql.CONNECTOR),
    "uWSGI": programs.uwsgi,
    "An imitation of S3": partial(programs.installed, S3),
    "RedBeat": partial(programs.installed, REDBEAT),
    "User-mode Linux": partial(debian, KERNEL),
    "huey": partial(programs.installed, HUEY),
    "Dask, debugpy and RQ": partial(programs.installed, TOOLS),
    **{
        f"{name} for Python {version}": lambda packages=packages, version=version: programs.installed(
            packages, programs.other_python(version)
        )
        for name, packages in (("uvloop", WITH_UVLOOP), ("gevent", GEVENT + programs.CORE))
        for version in programs.OTHERS
    },
    f"kube-apiserver {apiservers.RELEASED}": partial(apiservers.program, apiservers.RELEASED),
    "actionlint": workflow.actionlint,
    "grpcio": etcd_baseline._grpc,
    "h2load": partial(debian, *etcd_baseline.H2LOAD_PACKAGES),
    f"Kubernetes API server {apiservers.VERSION}": apiservers.program,
}

if __name__ == "__main__":
    (tier,) = sys.argv[1:] or ["all"]
    fetch_all({"test": TEST, "ci": CI, "all": ALL}[tier], may_fail=tier == "test" and not is_strict())
