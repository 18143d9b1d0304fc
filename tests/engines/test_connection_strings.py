"""URLs as applications already have them: accepted, or rejected by name, and never with the password shown."""

import ssl
import sys
import traceback
from types import ModuleType
from urllib.parse import quote

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import incumbent
from incumbent.engines import registry
from incumbent.engines.tls import ClientTls
from incumbent.engines.url import Host, read_url
from incumbent.errors import InvalidInput

WITH_HOSTS = sorted(set(registry.BUILT_IN) - {"local"})


@pytest.mark.parametrize("scheme", WITH_HOSTS)
@pytest.mark.parametrize(
    ("rest", "says"),
    [
        ("h1/app,h2/app", "comma"),
        ("h1:1/app, h2:1", "comma"),
        ("h1:1,http://h2:1", "second scheme"),
        ("http://h1:1", "second scheme"),
        ("h1:1/app&timeout=1", "option in its path"),
        ("h1:1/app ", "space"),
        ("me:12/34@h1/app", "@"),
    ],
)
def test_an_ambiguous_url_is_rejected(scheme, rest, says):
    with pytest.raises(InvalidInput, match=says):
        registry.resolve(f"{scheme}://{rest}")


@pytest.mark.parametrize(
    ("start", "path", "warns"),
    [
        ("local://", "/a,b@c", False),
        ("local://", "/app ", True),
        ("local://", "/app&busy_timeout=1", True),
        ("zookeeper://h:2181", "/team@prod", False),
        ("zookeeper://h:2181", "/eu,us", True),
        ("etcd://h:2379", "/cn=a,ou=b/jobs", True),
        ("postgresql://u:pw@h", "/app@prod", False),
    ],
)
def test_unusual_paths_keep_their_released_meaning(start, path, warns, caplog):
    assert registry.resolve(start + path).parsed.path == path
    assert ("different elections" in caplog.text) == warns


def test_an_encoded_path_is_not_ambiguous():
    assert registry.resolve("zookeeper://h:1/a%2Cb%40c%26d=%20").settings.root == "/a,b@c&d= "


@pytest.mark.parametrize("scheme", ["cluster", "etcd", "postgresql", "zookeeper"])
def test_spaces_around_hosts_are_ignored(scheme):
    assert registry.resolve(f"{scheme}://a:1 , [::1]:2").parsed.hosts == (Host("a", 1), Host("::1", 2))


@pytest.mark.parametrize(
    ("url", "extra"),
    [
        *(
            (f"{scheme}://me:pw@db/app", {})
            for scheme in ("postgresql+psycopg2", "postgres+pg8000", "db+postgresql", "postgis", "psql")
        ),
        ("postgresql://db?dbname=app&user=me&password=pw", {}),
        ("postgresql://me:pw@db/app?dbname=app&pgbouncer=true&connection_limit=1&supa=base-pooler.x", {}),
        ("postgresql://me:pw@db/app?ssl=true", {"sslmode": "verify-full"}),
        ("postgresql://me:pw@db/app?ssl=true&sslmode=require", {"sslmode": "require"}),
        ("postgresql+asyncpg://me:pw@db/app?ssl=verify-ca", {"sslmode": "verify-ca"}),
        ("postgres://me:pw@db/app?options=endpoint%3Dep-1", {"options": "endpoint=ep-1"}),
    ],
)
def test_postgresql_forms(url, extra):
    plain, found = (registry.resolve(each).settings for each in ("postgresql://me:pw@db/app", url))
    assert (found.places, found.parameters) == (plain.places, plain.parameters | extra)
    assert found.url.startswith("postgresql://")  # a session's reference holds it


def test_a_postgresql_socket_as_the_host():
    found = registry.resolve("postgresql://%2Frun%2Fpostgresql:5433/app").settings
    assert (found.places, found.parameters["host"], found.parameters["port"]) == (
        ({},),
        "/run/postgresql",
        "5433",
    )


@pytest.mark.parametrize(
    ("url", "tls"),
    [
        ("valkey://me:pw@h/2", None),
        ("rediscache://me:pw@h/2?socket_timeout=0.1&health_check_interval=2", None),
        ("redis://h?db=2&username=me&password=pw&ssl=False", None),
        ("valkeys://me:pw@h/2", ClientTls()),
        ("redis://me:pw@h/2?ssl=True", ClientTls()),
        ("rediss://me:pw@h/2?ssl_cert_reqs=CERT_REQUIRED", ClientTls()),
        ("rediss://me:pw@h/2?ssl_ca_certs=/a&ssl_certfile=/c&ssl_keyfile=/k", ClientTls("/a", "/c", "/k")),
        ("rediss://me:pw@h/2?ssl_cert_reqs=none", ClientTls(verify=False)),
        ("redis://me:pw@h/2?tls_verify=0", ClientTls(verify=False)),
        ("rediss://me:pw@h/2?ssl_check_hostname=false", ClientTls(check_hostname=False)),
    ],
)
def test_redis_forms(url, tls):
    found = registry.resolve(url).settings
    assert (found.host, found.database, found.user, found.password, found.tls) == ("h", 2, "me", "pw", tls)


def test_skipping_the_host_name_still_verifies_the_chain():
    context = ClientTls(check_hostname=False).context()
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, False)


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("redis://h/0?db=1", "db that contradicts"),
        ("postgresql://h/a?dbname=b", "dbname that contradicts"),
        ("postgresql://h/a?ssl=true&sslmode=disable", "contradicts sslmode"),
        ("rediss://h?ssl=false", "tls that contradicts"),
        ("rediss://h?tls_verify=1&ssl_cert_reqs=none", "contradicts ssl_cert_reqs"),
        ("rediss://h?ssl_cert_reqs=", "ssl_cert_reqs"),
        ("postgresql:///a?host=h1:1&host=h2:1", "host:port,host:port"),
        ("jdbc:postgresql://h/a", "jdbc:"),
        (" redis://h", "begins with a space"),
        ("'redis://h'", "a quote"),
        ("redis://h\n?db=1", "line break"),
        ("host=h dbname=a password=secret", "keyword form"),
        ("https://h:2379", "etcd://.*tls=1"),
        ("unix:/run/redis.sock", "unix:///path/to/redis.sock"),
        ("redis+unix:///run/redis.sock", "unix:///path/to/redis.sock"),
        ("unix://run/redis.sock", "unix:///path/to/redis.sock"),
        ("redis:///run/redis.sock:1", "unix:///path/to/redis.sock"),
        ("redis://s1:26379?sentinel=jobs&sentinel_fallback=s2:26379", r"s2:26379/0\?master_name=NAME"),
        ("postgresql://me:pw@localhost/app?host=/cloudsql/p:r:i", r"@/dbname\?host=HOST"),
        ("file:///var/lib/cinder", "local:///absolute/directory"),
        ("sqlite:///app.db", "local:///absolute/directory"),
        ("etcd3+http://h:2379", "etcd://host"),
        ("kazoo://h:2181", "zookeeper://host"),
    ],
)
def test_the_error_names_the_part_to_change(url, says):
    with pytest.raises(InvalidInput, match=says):
        registry.resolve(url)


@pytest.mark.parametrize("ending", ["\n", "\r\n"])
@pytest.mark.parametrize(
    "url",
    [
        *("cluster://h:1?cluster=app", "etcd://h:1", "kubernetes://jobs", "postgresql://h/app?timeout=1"),
        *("redis://h/0", "sentinel://a:1;sentinel://b:1?master_name=m", "zookeeper://h:1/app"),
    ],
)
def test_a_line_ending_is_ignored(url, ending):
    assert registry.resolve(url + ending) == registry.resolve(url)
    assert read_url(url + ending) == read_url(url)


async def test_a_url_from_a_file_names_the_same_elections(tmp_path):
    url = f"local://{tmp_path}/elections"
    async with incumbent.connect(f"{url}\r\n") as cluster, cluster.election("e").campaign():
        for each in (url, f"{url}\n"):
            engine = await registry.look(each)
            assert len((await engine.roster("e")).members) == 1
            await engine.close()


async def test_a_third_party_engine_keeps_its_scheme_and_its_syntax(monkeypatch):
    async def connect(url):
        return url

    package = ModuleType("their_engine")
    package.connect = connect
    monkeypatch.setitem(sys.modules, "their_engine", package)
    monkeypatch.setattr(registry, "_registered", lambda: {"valkey": ("their_engine", "connect")})
    assert await registry.connect("valkey://a/x,b/x") == "valkey://a/x,b/x"
    assert await registry.connect("valkey://a\n", db=1) == "valkey://a?db=1"


# Digits look like a port, and the other pieces like a host, a path or an option.
PIECES = ("hush", "31337", "hush=hush")
PASSWORDS = st.builds(
    lambda first, rest: first + "".join(map("".join, rest)),
    st.sampled_from(PIECES),
    st.lists(st.tuples(st.sampled_from([*"/?#@:&,;%[] ", "://"]), st.sampled_from(PIECES)), max_size=3),
)
IN_LOGIN = ("me:{}@h:1", ":{}@h:1/0", "me:{}@h:1/app?timeout=1", "me:{}@h:1?unknown=1")
IN_OPTION = (
    *("h:1?password={}", "h:1?sslpassword={}", "h:1?ssl_password={}", "h:1?PASSWORD={}"),
    *("h:1/app&password={}", "h:1/app;password={}", "h:1,password={}", "h:1?timeout=1?password={}"),
)
SCHEMES = st.sampled_from(sorted(registry.BUILT_IN))


def assert_hidden(url):
    try:
        resolved = registry.resolve(url)
        shown = f"{resolved} {resolved!r} {resolved.parsed!r} {resolved.settings!r}"
    except InvalidInput as error:
        shown = "".join(traceback.format_exception(error, limit=0))
    assert "hush" not in shown
    assert "31337" not in shown


@settings(max_examples=300, derandomize=True, database=None)
@given(SCHEMES, st.sampled_from(IN_LOGIN), PASSWORDS, st.booleans())
@example("etcd", IN_LOGIN[0], "31337/hush", False)
@example("redis", IN_LOGIN[0], "31337?hush=hush", False)
@example("redis", IN_LOGIN[0], "31337?hush", False)
@example("postgresql", IN_LOGIN[0], "hush@hush/hush", False)
@example("redis", "{}@h:1", "hush", False)
def test_a_password_in_the_login_is_never_shown(scheme, form, password, encoded):
    assert_hidden(f"{scheme}://" + form.format(quote(password, safe="") if encoded else password))


@settings(max_examples=100, derandomize=True, database=None)
@given(SCHEMES, st.sampled_from(IN_OPTION), PASSWORDS)
def test_a_password_elsewhere_is_never_shown(scheme, form, password):
    assert_hidden(f"{scheme}://" + form.format(quote(password, safe="")))
