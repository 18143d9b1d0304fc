"""The engine's URL for a Django project on MySQL. `test_django_guide` runs such a project."""

import ssl
from pathlib import Path
from types import SimpleNamespace

import pymysql
import pytest
from django.test import override_settings

from incumbent.contrib import django as adapter
from incumbent.contrib.django import mysql
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.engines.url import Host
from incumbent.errors import InvalidInput
from tests.contrib.django_project import set_up_django

PARAMETERS = {
    "conv": {},
    "charset": "utf8mb4",
    "client_flag": 2,
    "user": "me",
    "password": "p@s/s?",
    "database": "app",
}


def mysql_url(parameters, driver="pymysql"):
    return mysql.mysql_url(parameters, driver)


def test_the_setting_and_the_variable_come_before_the_database(monkeypatch):
    set_up_django()
    database = SimpleNamespace(
        vendor="mysql", Database=pymysql, get_connection_params=lambda: PARAMETERS | {"host": "db"}
    )
    monkeypatch.setattr(adapter, "connections", {"default": database})
    monkeypatch.delenv("INCUMBENT_URL", raising=False)
    assert adapter.engine_url() == "mysql://me:p%40s%2Fs%3F@db/app?standby=asynchronous"
    monkeypatch.setenv("INCUMBENT_URL", "etcd://variable")
    assert adapter.engine_url() == "etcd://variable"
    with override_settings(INCUMBENT_URL="etcd://setting"):
        assert adapter.engine_url() == "etcd://setting"


@pytest.mark.parametrize(
    ("given", "host"),
    [
        ({"host": "::1", "port": 3307}, Host("::1", 3307)),
        ({"port": 3307}, Host("localhost", 3307)),
        ({"unix_socket": "/cloudsql/a:b:c", "port": 3306}, Host("/cloudsql/a:b:c", None)),
    ],
)
def test_hosts_and_sockets(given, host):
    found = MysqlSettings.parse(
        mysql_url(PARAMETERS | given | {"init_command": "SET sql_mode='STRICT_TRANS_TABLES'"})
    )
    assert (found.hosts, found.current_password()) == ((host,), "p@s/s?")


@pytest.mark.parametrize("ca", ["ca", "ssl-ca"])
def test_tls_options_and_an_option_file(tmp_path, ca):
    (file := tmp_path / "my.cnf").write_text("[client]\ndatabase = app\nhost = db\n")
    given = {"read_default_file": file, "ssl": {ca: Path("/ca")}, "ssl_mode": "VERIFY_IDENTITY"}
    found = MysqlSettings.parse(mysql_url(given)).completed()
    assert (found.hosts[0].name, found.database) == ("db", "app")
    assert (found.tls.client.ca, found.tls.client.check_hostname) == ("/ca", True)


@pytest.mark.parametrize(
    ("given", "name"), [({"ssl": {"capath": "/x"}}, "ssl_capath"), ({"ssl": object()}, "ssl")]
)
def test_an_option_that_would_be_lost_is_rejected(given, name):
    with pytest.raises(InvalidInput, match=f"'{name}'.*INCUMBENT_URL"):
        mysql_url(PARAMETERS | given)


@pytest.mark.parametrize(("driver", "checks_name", "hosts"), [("pymysql", True, 1), ("MySQLdb", False, 0)])
def test_the_engine_follows_the_drivers_defaults(driver, checks_name, hosts):
    found = MysqlSettings.parse(mysql_url(PARAMETERS | {"host": "localhost", "ssl": {"ca": "/ca"}}, driver))
    assert (found.tls.client.verify, found.tls.client.check_hostname, len(found.hosts)) == (
        True,
        checks_name,
        hosts,
    )


@pytest.mark.parametrize(
    "outer", [{}, {"ssl_ca": "/ca"}, {"ssl_verify_identity": False}, {"ssl_verify_identity": True}]
)
@pytest.mark.parametrize(
    "nested",
    [
        *({"check_hostname": False}, {"ca": None}, {"ca": "/ca"}, {"ca": "/ca", "check_hostname": False}),
        *({"ssl-mode": "DISABLED"}, {"ssl-mode": "preferred"}, {"ca": "/ca", "mode": "VERIFY_CA"}),
    ],
)
def test_the_engine_is_at_least_as_strict_about_tls_as_pymysql(outer, nested, monkeypatch):
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    driver = pymysql.Connection(defer_connect=True, ssl=nested, **outer)
    tls = MysqlSettings.parse(mysql_url(PARAMETERS | outer | {"ssl": nested})).tls
    assert tls.is_required >= driver._ssl_required
    assert tls.client.verify >= (driver.ctx.verify_mode == ssl.CERT_REQUIRED)
    assert tls.client.check_hostname >= driver.ctx.check_hostname


def test_the_url_has_a_function_for_the_backends_password_of_the_same_account(monkeypatch):
    set_up_django()
    given = PARAMETERS | {"host": "db"}
    database = SimpleNamespace(vendor="mysql", Database=pymysql, get_connection_params=lambda: given)
    monkeypatch.setattr(adapter, "connections", {"default": database})
    monkeypatch.delenv("INCUMBENT_URL", raising=False)
    function = adapter.engine_url().password_function
    given["password"] = "x" * 6900
    assert function() == given["password"]
    given["host"] = "other"
    assert function() == PARAMETERS["password"]
