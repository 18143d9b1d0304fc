"""PostgreSQL URLs mean what they mean to libpq, or are rejected."""

from itertools import product
from pathlib import Path

import pytest
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict

from incumbent.engines.postgres.settings import OPTIONS, PostgresSettings
from incumbent.errors import InvalidInput

HOSTED = {
    "Heroku": "postgres://u7f:p9c0@ec2-1-2-3-4.eu-west-1.compute.amazonaws.com:5432/d8a",
    "Neon": "postgresql://al:npg_x@ep-a-1-pooler.aws.neon.tech/neondb?sslmode=require&channel_binding=require",
    "Neon without SNI": "postgres://al:x@ep-a-1.aws.neon.tech/neondb?options=endpoint%3Dep-a-1",
    "Supabase": "postgresql://postgres.abcd:p%23w%2F@aws-0-eu-central-1.pooler.supabase.com:6543/postgres",
    "Azure": "postgresql://me%40server:pw@server.postgres.database.azure.com:5432/app?sslmode=require",
    "Cloud SQL": "postgresql://me:pw@/app?host=/cloudsql/project:region:instance",
    "RDS": "postgresql://me@db.c1.rds.amazonaws.com/app?sslmode=verify-full&sslrootcert=/etc/global-bundle.pem",
    "Fly": "postgres://me:pw@[fdaa:0:1::3]:5432/app?sslmode=disable",
    "Vercel": "postgres://default:pw@ep-1.postgres.vercel-storage.com/verceldb?connect_timeout=15",
    "Patroni": "postgresql://me@a:5432,b:5433/app?target_session_attrs=read-write",
}
LOGINS = ("", "me@", "me:@", "me:p%40%3A%2F%25+%C3%BC@", "me%40x:a:b@")
HOSTS = (
    "",
    "h",
    "h:6432",
    "[::1]",
    "[::1]:1,h:2",
    "a,b",
    "a:1,b",
    "%2Frun%2Fpg",
    "%2Frun%2Fpg:5433",
    ":5433",
)
PATHS = ("", "/", "/app", "/a%20b+c", "/a%2Fb", "/%2Fapp", "/app/")
QUERIES = ("", "?port=7", "?port=7,8", "?host=x", "?dbname=other", "?user=you", "?options=-c%20a%3Db")


def canonical(parameters: dict[str, str]) -> dict[str, object]:
    """With one port for each host, as libpq pairs them."""
    given: dict[str, object] = {name: value for name, value in parameters.items() if value}
    hosts, ports = parameters.get("host", "").split(","), parameters.get("port", "").split(",")
    ports = ports * len(hosts) if len(ports) == 1 else ports
    return given | {"host": hosts, "port": [port or "5432" for port in ports]}


def ours(url: str) -> dict[str, object]:
    settings = PostgresSettings.parse(url)
    defaults = PostgresSettings.parse("postgresql://").parameters
    parameters = dict(settings.parameters.items() - defaults.items())
    for part in settings.places[0]:
        parameters[part] = ",".join(place[part] for place in settings.places)
    return canonical(parameters)


def libpq(url: str) -> dict[str, object]:
    return canonical({name: str(value) for name, value in conninfo_to_dict(url).items()})


@pytest.mark.parametrize("provider", HOSTED)
def test_urls_of_hosting_providers(provider: str) -> None:
    assert ours(HOSTED[provider]) == libpq(HOSTED[provider])


@pytest.mark.parametrize("directory", ["//cloudsql/p:r:i", "/cloudsql/p:r:i", "//var/run/postgresql"])
@pytest.mark.parametrize("database", ["app", "app/"])
def test_a_socket_directory_before_the_database_is_the_host(directory: str, database: str) -> None:
    expected = libpq(f"postgres://me:pw@/app?host=/{directory.lstrip('/')}")
    assert ours(f"postgres://me:pw@{directory}/{database}") == expected


@pytest.mark.parametrize("url", ["postgres://h//a/b", "postgres:////a/b?host=h"])
def test_the_path_of_a_url_with_a_host_is_only_the_database(url: str) -> None:
    assert ours(url) == libpq("postgres://h/a%2Fb")


@pytest.mark.parametrize(
    ("url", "part"),
    [
        ("postgresql+pg8000://me:pw@/app?unix_sock=/cloudsql/p:r:i/.s.PGSQL.5432", "'unix_sock'"),
        ("postgres://me:pw@//cloudsql/p:r:i", "INSTANCE/DATABASE"),
        ("postgres://me:pw@//cloudsql/p:r:i:5432/app", "INSTANCE/DATABASE"),
        ("postgresql://me:pw@localhost/app?host=/cloudsql/p:r:i", "remove the host before the path"),
    ],
)
def test_other_cloud_sql_urls_are_rejected_with_the_part_to_change(url: str, part: str) -> None:
    with pytest.raises(InvalidInput, match=part):
        PostgresSettings.parse(url)


def test_an_accepted_url_names_the_same_server_and_login_as_in_libpq() -> None:
    accepted, differing = 0, []
    for parts in product(LOGINS, HOSTS, PATHS, QUERIES):
        url = "postgresql://" + "".join(parts)
        try:
            found = ours(url)
        except InvalidInput:
            continue
        accepted += 1
        expected = libpq(url)
        if name := str(expected.pop("dbname", "")).strip(
            "/"
        ):  # released behaviour: outer slashes are ignored
            expected["dbname"] = name
        if found != expected:
            differing.append(url)
    assert differing == []
    assert accepted > 1000


def test_every_option_of_libpq_is_accepted_or_named() -> None:
    for name in {option.keyword.decode() for option in pq.Conninfo.get_defaults()} - set(OPTIONS):
        with pytest.raises(InvalidInput, match=name):
            PostgresSettings.parse(f"postgresql://h/app?{name}=1")


def test_the_guardian_gets_the_absolute_path_of_a_password_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    settings = PostgresSettings.parse("postgresql://me@h/app?password_file=a%26b&timeout=3")
    monkeypatch.chdir("/")
    again = PostgresSettings.parse(settings.url)
    assert (again.password.file, again.timeout_s) == (str(tmp_path / "a&b"), 3)
