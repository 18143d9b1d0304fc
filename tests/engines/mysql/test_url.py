"""mysql:// URLs as people and other libraries write them. No server is contacted."""

import pytest

from incumbent.engines import registry
from incumbent.engines.mysql import settings
from incumbent.engines.mysql.guarantees import MysqlServer
from incumbent.engines.tls import ClientTls
from incumbent.engines.url import Host
from incumbent.errors import InvalidInput


def parsed(url):
    return registry.resolve(url).settings.completed()


@pytest.mark.parametrize(
    "scheme",
    [
        *(
            "mysql",
            "MySQL",
            "mariadb",
            "mysql+pymysql",
            "mysql+mysqldb",
            "mysql+mysqlconnector",
            "mysql+aiomysql",
        ),
        *(
            "mariadb+mariadbconnector",
            "db+mysql",
            "sqla+mysql+pymysql",
            "mysql2",
            "mysqlgis",
            "mysql-connector",
        ),
    ],
)
def test_schemes_of_other_libraries(scheme):
    found = parsed(f"{scheme}://me:p%40ss@db:3307,other/app?charset=utf8mb4&conn_max_age=60\n")
    assert (found.user, found.current_password(), found.database) == ("me", "p@ss", "app")
    assert found.hosts == (Host("db", 3307), Host("other", 3306))
    assert found.url.startswith("mysql://")
    assert "p%40ss" not in repr(found)


@pytest.mark.parametrize(
    "url",
    [
        "mysql:///app?unix_socket=/run/my.sock",
        "mysql://localhost/app?socket=/run/my.sock",
        "mysql://%2Frun%2Fmy.sock/app",
        "mysql://me:secret@//run/my.sock/app",
    ],
)
def test_unix_sockets(url):
    assert [host.name for host in parsed(url).hosts] == ["/run/my.sock"]


@pytest.mark.parametrize("slashes", ["/", "//"])
def test_a_cloud_sql_url_is_split_into_a_socket_and_a_database(slashes):
    found = parsed(f"mysql://me:secret@{slashes}cloudsql/project:region:instance/app")
    assert (found.hosts[0].name, found.database) == ("/cloudsql/project:region:instance", "app")


@pytest.mark.parametrize(("shown", "is_read_only"), [("OFF", False), ("0", False), ("ON", True), ("1", True)])
def test_a_read_only_flag_is_understood_as_a_word_and_as_a_number(shown, is_read_only):
    assert MysqlServer({"innodb_read_only": shown}).is_read_only is is_read_only


def test_without_a_host_the_usual_socket_comes_before_tcp(tmp_path, monkeypatch):
    monkeypatch.delenv("MYSQL_UNIX_PORT", raising=False)
    monkeypatch.setattr(settings, "SOCKETS", (str(tmp_path / "socket"),))
    assert parsed("mysql:///app").hosts == (Host("localhost", 3306),)
    (tmp_path / "socket").touch()
    assert parsed("mysql:///app").hosts[0].name == str(tmp_path / "socket")


@pytest.mark.parametrize(
    ("query", "required", "verify", "hostname"),
    [
        ("", False, False, False),
        ("ssl-mode=required", True, False, False),
        ("ssl=true", True, False, False),
        ("ssl_ca=/ca", True, True, True),
        ("ssl_ca=/ca&ssl_check_hostname=false", True, True, False),
        ("ssl-mode=PREFERRED&ssl-ca=/ca", True, True, False),
        ("sslmode=verify-ca", True, True, False),
        ("ssl_mode=VERIFY_IDENTITY", True, True, True),
        ("ssl_ca=/ca&ssl_verify_identity=True", True, True, True),
        ("tls=1", True, True, True),
    ],
)
def test_tls_options(query, required, verify, hostname):
    client, is_required = parsed(f"mysql://db/app?{query}").tls
    assert (is_required, client.verify, client.check_hostname) == (required, verify, hostname)


@pytest.mark.parametrize(
    ("rest", "says"),
    [
        ("", "no database"),
        ("/app?database=other", "contradicts"),
        ("/app?table=a%60b", "not a valid name"),
        ("/app?standby=synchronous", "none or asynchronous"),
        ("/app?ssl-mode=maybe", "VERIFY_IDENTITY"),
        ("/app?ssl-mode=DISABLED&ssl_ca=/ca", "both disables"),
        ("/app?ssl-mode=REQUIRED&sslmode=DISABLED", "twice"),
        ("/app?tls=1&ssl=false", "both tls and ssl"),
        ("/app?unix_socket=/run/my.sock", "a host as well"),
        ("/app?tls_ca=", "tls_ca: is empty"),
        ("/app?ssl-ca=", "ssl-ca: is empty"),
        ("/app?ssl_key=/key", "ssl_cert"),
        ("/app?sslaccept=strict", "'sslaccept'.*ssl-mode"),
        ('/app?ssl={"rejectUnauthorized":true}', "ssl=.*true or false"),
        ("/app?auth_plugin=mysql_native_password", "'auth_plugin'"),
    ],
)
def test_bad_urls_name_the_cause(rest, says):
    with pytest.raises(InvalidInput, match=says):
        registry.check_url(f"mysql://db{rest}")


def test_the_guardian_gets_absolute_paths(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    url = parsed("mysql://db/app?password_file=secret&ssl-ca=ca.pem").url
    monkeypatch.chdir("/")
    found = parsed(url)
    assert (found.password.file, found.tls.client.ca) == (str(tmp_path / "secret"), str(tmp_path / "ca.pem"))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_an_option_file_fills_in_what_the_url_omits(encoding, tmp_path):
    file = tmp_path / "my.cnf"
    lines = [
        *(
            "[mysqld]",
            "port = 1",
            "[client]",
            "; a comment",
            "HOST = db # the primary",
            "port=3307",
            "user = me",
        ),
        *(r'password = "a#b\\c\sd\x" # quoted', "database = app", "ssl-ca = /ca", "no-beep"),
    ]
    file.write_text("\r\n".join(lines), encoding)
    found = parsed(f"mysql://other@/?read_default_file={file}")
    assert (found.hosts, found.user, found.database) == ((Host("db", 3307),), "other", "app")
    assert found.current_password() == r"a#b\c d\x"
    assert found.tls.client == ClientTls("/ca", check_hostname=False)
    file.write_text("[client-mariadb]\nssl-capath = /certificates")
    with pytest.raises(InvalidInput, match="ssl_capath"):
        parsed(f"mysql://db/app?read_default_file={file}")
    file.write_text("!includedir /etc/mysql/conf.d/")
    with pytest.raises(InvalidInput, match="includes other files"):
        parsed(f"mysql:///app?read_default_file={file}")


@pytest.mark.parametrize(
    ("variables", "cluster", "follows", "declared"),
    [
        ({}, "", False, {"fenced", "linearizable", "survives_partition"}),
        ({}, "", True, {"fenced"}),
        ({"log_bin": "OFF", "sync_binlog": "0"}, "", False, {"fenced", "linearizable", "survives_partition"}),
        ({"log_bin": "ON", "sync_binlog": "0"}, "", False, {"survives_partition"}),
        ({"innodb_flush_log_at_trx_commit": "2"}, "", False, {"survives_partition"}),
        ({}, "galera", False, {"survives_partition"}),
    ],
)
def test_guarantees_follow_the_servers_settings(variables, cluster, follows, declared):
    server = MysqlServer(variables, cluster)
    found = server.guarantees(follows_promotions=follows, accepts_advisory=False)
    names = ("fenced", "linearizable", "survives_partition", "survives_failover")
    assert {name for name in names if getattr(found, name)} == declared
    assert server.guarantees(follows_promotions=follows, accepts_advisory=True).fenced
