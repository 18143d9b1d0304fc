"""Redis URLs mean the same here as in redis-py and in Celery's kombu."""

import traceback
from itertools import product
from pathlib import Path
from urllib.parse import quote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kombu import Connection
from kombu.utils.url import url_to_parts
from redis.connection import SSLConnection, parse_url

from incumbent.engines import registry
from incumbent.engines.redis.settings import RedisSettings
from incumbent.errors import InvalidInput
from tests.engines.test_connection_strings import PASSWORDS

LOGINS = ("", ":pw@", "me@", "me:@", "default:p%40ss%2Fw+rd=@", "me:p@ss:w@")
HOSTS = ("h", "cache.example.com:6380", "[::1]:7000")
ENDINGS = (
    *("", "/", "/3", "/3/", "/%33", "?db=3", "/0?socket_timeout=2&retry_on_error=TimeoutError&protocol=3"),
    *("?db=", "/1?lib_name=app&socket_read_size=1024&encoding_errors=strict"),
)


def read(url: str) -> RedisSettings:
    found = registry.resolve(url).settings
    assert isinstance(found, RedisSettings)
    return found


def test_redis_py_reads_the_same() -> None:
    urls = ["".join(parts) for parts in product(("redis://", "rediss://"), LOGINS, HOSTS, ENDINGS)]
    for url in (*urls, "redis://h?username=me&password=a%26b+c"):
        ours, theirs = read(url), parse_url(url)
        assert (ours.host, ours.port, ours.database, ours.user, ours.password, ours.tls is not None) == (
            theirs["host"],
            theirs.get("port", 6379),
            theirs.get("db", 0),
            theirs.get("username"),
            theirs.get("password"),
            theirs.get("connection_class") is SSLConnection,
        ), url


@pytest.mark.parametrize("value", ["True", "false", "0", "1", "N", "y", "NO"])
def test_switches_mean_what_they_mean_in_redis_py(value: str) -> None:
    url = f"rediss://h?ssl_check_hostname={value}"
    assert read(url).tls.check_hostname is parse_url(url)["ssl_check_hostname"]


@pytest.mark.parametrize(
    ("url", "part"),
    [
        ("cache.example:6380,password=abc=,ssl=True,abortConnect=False", "no scheme"),  # Azure
        ("rediss://:ab/c=@cache.example:6380/0", "write / as %2F"),  # a key in base64
        ("redis://default:pw@cache.example?family=0", "'family'"),  # for ioredis
    ],
)
def test_unusable_urls_of_providers_are_rejected_with_the_part_to_change(url: str, part: str) -> None:
    with pytest.raises(InvalidInput, match=part):
        read(url)


def test_kombu_reads_the_same_sentinels() -> None:
    for login, path, count in product(LOGINS, ("", "/", "/2"), (1, 3)):
        url = ";".join(f"sentinel://{login}{host}{path}" for host in HOSTS[:count])
        ours = read(f"{url}?master_name=jobs")
        with Connection(url) as theirs:
            listed = [url_to_parts(each) for each in theirs.alt or [url]]
            assert ours.sentinel.addresses == tuple((each.hostname, each.port or 26379) for each in listed)
            assert (ours.user, ours.password) == (theirs.userid, theirs.password), url
            assert ours.database == int((theirs.virtual_host or "").strip("/") or 0)


@pytest.mark.parametrize(
    "url",
    [
        "redis://:pw@a,b:1/2?master_name=jobs",
        "sentinel://:pw@a/2?master_name=jobs; sentinel://:pw@b:1/2?master_name=jobs;",
        "redis+sentinel://:pw@a,b:1/jobs/2",
        "rediss+sentinel://:pw@a,b:1/jobs/2",
        "redis+sentinel://:pw@a,b:1/2/jobs",
        "valkey+sentinel://:pw@a,b:1/2?service_name=jobs",
        "redis-sentinel://:pw@a,b:1/2#jobs",
        "rediss-sentinel://:pw@a,b:1/2?sentinelMasterId=jobs",
    ],
)
def test_other_forms_of_sentinel_urls(url: str) -> None:
    found = read(url)
    assert (found.sentinel.addresses, found.sentinel.master_name) == ((("a", 26379), ("b", 1)), "jobs")
    assert (found.password, found.database, found.tls is not None) == ("pw", 2, url.startswith("rediss"))
    assert read(found.url) == found  # as the guardian reads it


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("sentinel://a;sentinel://b", r"add \?master_name"),
        ("sentinel://a;sentinel://b/1?master_name=m", "different databases"),
        ("sentinel://:x@a;sentinel://:y@b?master_name=m", "different logins"),
        ("sentinel://a;redis://b?master_name=m", "another scheme"),
        ("redis+sentinel://a/one?master_name=two", "twice"),
        ("redis://a?sentinel_password=x", "master_name"),
    ],
)
def test_unclear_sentinel_urls_are_rejected(url: str, says: str) -> None:
    with pytest.raises(InvalidInput, match=says):
        read(url)


@pytest.mark.slow
@settings(max_examples=150, derandomize=True, database=None, deadline=None)
@given(
    st.sampled_from(
        [
            "sentinel://:{0}@a:1/0;sentinel://:{0}@b:1/0?master_name=m",
            "sentinel://me:{0}@a:1",
            "redis+sentinel://me:{0}@a:1/m/0",
            "redis-sentinel://me:{0}@a:1#m",
            "sentinel://a?master_name=m&sentinel_password={1}",
        ]
    ),
    PASSWORDS,
)
def test_passwords_in_sentinel_urls_are_never_shown(form: str, password: str) -> None:
    try:
        resolved = registry.resolve(form.format(password, quote(password, safe="")))
        shown = f"{resolved} {resolved.settings!r}"
    except InvalidInput as error:
        shown = "".join(traceback.format_exception(error, limit=0))
    assert "hush" not in shown
    assert "31337" not in shown


def test_the_guardian_finds_files_from_another_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    url = read("rediss://h?password_file=my%20password&tls_ca=ca.pem").url
    monkeypatch.chdir("/")
    assert (read(url).login.file, read(url).tls.ca) == (f"{tmp_path}/my password", f"{tmp_path}/ca.pem")


@pytest.mark.parametrize("path", ["5/1", "5//1", "5/%31"])
def test_the_first_of_two_numbers_in_a_sentinel_path_is_the_name(path):
    found = read(f"redis+sentinel://a/{path}")
    assert (found.sentinel.master_name, found.database) == ("5", 1)
