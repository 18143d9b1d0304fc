"""The scenarios that 0.4.0 added to those of `outputs.py`: MySQL URLs, Django's engine, and work that must stop."""

from __future__ import annotations

import json
import os
import socket
from asyncio.subprocess import PIPE
from itertools import product
from operator import attrgetter
from pathlib import Path
from unittest import mock

from incumbent.engines import registry
from tests.releases import failures, systems, workloads
from tests.releases.outputs import TIMEOUT, Facts
from tests.releases.processes import python, worker

MYSQL_SCHEMES = (
    "mysql", "mariadb", "mysql+pymysql", "mariadb+mariadbconnector", "db+mysql", "sqla+mysql", "mysql2",
    "mysqlgis", "mysql-connector",
)  # fmt: skip
MYSQL_TLS_OPTIONS = (
    *(f"ssl-mode={mode}" for mode in ("PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY")),
    "ssl-ca=/ca.pem", "ssl-ca=/ca.pem&sslMode=REQUIRED", "ssl=true", "ssl_verify_cert=true",
    "ssl_verify_identity=true", "ssl_check_hostname=true", "ssl_verify_server_cert=true", "tls=1",
)  # fmt: skip
MYSQL_URLS = {
    "hosts user database": [
        *(f"{scheme}://me:secret@db/app" for scheme in MYSQL_SCHEMES),
        "mysql://db1:3307,db2?user=me&password=secret&database=app",
        "mysql://me@/app",
        "mysql://me@/app?socket=/option.sock",
        "mysql://?read_default_file=FILE",
        "mysql://?read_default_file=FILE&read_default_group=other",
    ],
    "table timeout_s poll_s follows_promotions accepts_advisory tls.is_required": [
        "mysql://db/app",
        "mysql://db/app?table=locks&timeout=2&poll=1&standby=asynchronous&accept=advisory",
    ],
    "tls.is_required tls.client.verify tls.client.check_hostname": [
        f"mysql://db/app?{options}" for options in MYSQL_TLS_OPTIONS
    ],
    "tls": [f"mysql://db/app?{each}" for each in ("ssl-mode=DISABLED", "ssl=false", "ssl_disabled=true")],
}
"""By the settings that they determine. They are only parsed."""
EXITING = """
import asyncio, contextlib, sys, incumbent

@contextlib.asynccontextmanager
async def work(term):
    print("entered", flush=True)
    yield

async def main():
    async with incumbent.connect(sys.argv[1], ttl=30, guardian=False) as cluster:
        await cluster.election("exiting", fenced=True).run(work, exit_with_term=True)

asyncio.run(main())
"""


async def database_urls(directory):
    facts, file = {}, Path(directory, "my.cnf")
    file.write_text("[client]\nhost=db\nuser=me\npassword=secret\ndatabase=app\n[other]\nport=3307\n")
    file.chmod(0o600)
    with mock.patch.dict(os.environ, MYSQL_UNIX_PORT="/variable.sock"):
        for fields, urls in MYSQL_URLS.items():
            for url in urls:
                settings = registry.resolve(url.replace("FILE", str(file))).settings.completed()
                facts |= {f"{url} sets {field}": attrgetter(field)(settings) for field in fields.split()}
                if password := settings.current_password():
                    facts[f"{url} sets password"] = password
    for option in ("", "&old_primary=running", "&old_primary=stopped"):
        url = f"postgresql://db/app?standby=synchronous{option}"
        facts[f"{url} sets old_primary"] = registry.resolve(url).settings.old_primary
    return json.loads(json.dumps(facts, default=str))


async def django_engine(directory):
    """The URL for each database, with and without the setting and the variable INCUMBENT_URL."""
    async with worker() as call:  # a process can configure Django only once
        return await call(_django_urls)


def _django_urls():
    import pymysql
    from django.conf import settings

    from incumbent.contrib.django import engine_url

    pymysql.install_as_MySQLdb()
    server = {"HOST": "db", "PORT": 7000, "USER": "me", "PASSWORD": "secret", "NAME": "app"}
    databases = {"postgresql": server, "mysql": server, "sqlite3": {"NAME": "/project/db.sqlite3"}}
    aliases = {name: each | {"ENGINE": f"django.db.backends.{name}"} for name, each in databases.items()}
    settings.configure(DATABASES=aliases | {"default": {}})
    facts = {}
    for name, setting, variable in product(databases, ("", "etcd://setting"), ("", "etcd://variable")):
        settings.INCUMBENT_URL = setting
        with mock.patch.dict(os.environ, INCUMBENT_URL=variable, clear=True):
            facts[f"{name} with the setting {setting!r} and the variable {variable!r}"] = engine_url(name)
    return facts


async def stopping(directory):
    """Work that exceeds its time limit, exits when its host is drained, fails, or is stuck."""
    facts, url = Facts(), systems.engine(directory)
    async with failures.run(url, "limited", "--time-limit", "1s", "--", "sleep", 600) as process:
        facts["run --time-limit exits with"] = await process.wait()
    async with python("-c", EXITING, url, stdout=PIPE) as process:
        assert await process.stdout.readline() == b"entered\n"
        await facts.command("drain HOST", "drain", url, "exiting", socket.gethostname(), *TIMEOUT)
        facts["exit_with_term exits with"] = await process.wait()
    await facts.command("undrain HOST", "undrain", url, "exiting", socket.gethostname(), *TIMEOUT)
    facts["undrain HOST leaves"] = (await failures.printed("status", url, "exiting"))["control"]["drained"]
    async with workloads.connect(url) as cluster, failures.leader(url, "stuck"):
        await failures.fail(cluster)
        await failures.until_stuck(url, "stuck")
        for name in ("failed", "stuck"):
            for verb in ("status", "candidates", "history"):
                await facts.command(f"{verb} ({name})", verb, url, name, *TIMEOUT)
            (listed,) = (await failures.printed("list", url, "--prefix", name))["elections"]
            facts.shape(f"list ({name}) prints the problem ", listed["problem"])
    return facts


SCENARIOS = dict.fromkeys((database_urls, django_engine, stopping), "0.4.0")
