"""File and TLS options mean the same on every engine, and errors name their cause without a password."""

import asyncio
import re
from importlib import import_module
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from incumbent.cli.serve.settings import settings as serve_settings
from incumbent.engines import registry
from incumbent.engines.url import FILE_OPTIONS, EngineUrl, read_url
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed
from tests.engines.leading import lead, opened
from tests.net.certificates import Authority
from tests.security.test_network import url as url_of
from tests.servers.postgres import postgres
from tests.servers.redis import redis

LIKE_A_FILE = re.compile(r"(file|config|socket|dir|crl|[-_]ca|certs?|certificate|key)$")
NO_FILES = {"ssl_verify_cert", "ssl_verify_server_cert", "local_infile"}


def test_every_option_that_names_a_file_is_listed():
    packages = [import_module(name) for name in registry.BUILT_IN.values()]
    options = {
        o for each in packages for kind in ("OPTIONS", "REMOTE_OPTIONS") for o in getattr(each, kind, ())
    }
    assert set(filter(LIKE_A_FILE.search, options)) - NO_FILES == FILE_OPTIONS


@pytest.mark.linux
@pytest.mark.parametrize("option", sorted(FILE_OPTIONS))
def test_a_file_is_absolute_in_the_options_and_in_the_guardians_text(option, tmp_path, monkeypatch):
    (directory := tmp_path / "a b&c+\\1").mkdir()
    (directory / "f").touch()
    monkeypatch.chdir(directory)
    monkeypatch.setenv("HOME", "/home/app")
    for given, expected in (("f", f"{directory}/f"), ("~/f", "/home/app/f"), ("/f", "/f")):
        parsed = read_url(f"x://h/db?a=1&{option}={given}&b=2")
        assert (
            parsed.options == EngineUrl.parse(parsed.text).options == {"a": "1", option: expected, "b": "2"}
        )


@pytest.mark.parametrize("option", ["sslrootcert=system", "sslkey=pkcs11:key"])
def test_libpqs_values_that_are_not_files_are_kept(option):
    assert registry.resolve(url := f"postgresql://h/app?{option}").settings.url == url


@pytest.mark.parametrize("option", ["sslrootcert", "sslcrl", "sslcrldir"])
def test_a_missing_file_that_libpq_would_ignore_is_looked_for_again_later(option, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    settings = registry.resolve(f"postgresql://h/app?sslmode=require&{option}=f").settings
    assert settings.parameters[option] == "f"


def test_the_home_of_an_unknown_user_is_reported_as_a_missing_file():
    with pytest.raises(InvalidInput, match=r"password_file: .*cannot be read"):
        registry.resolve("mysql://h/app?password_file=~no-such-user/f").settings.current_password()


@pytest.mark.parametrize(
    "url",
    [
        *(f"{start}?tls_ca=" for start in ("etcd://h", "redis://h", "cluster://h:1")),
        *("redis://h?ssl_ca_certs=", "zookeeper://h?tls=1&tls_certificate="),
        *("postgresql://h/app?sslrootcert=", "postgresql://h/app?ssl=", "postgresql://h/app?sslmode="),
        *("mysql://h/app?ssl-mode=", "redis+sentinel://h/main?tls_ca=", "redis+socket:///s?tls="),
        *("kubernetes://app?kubeconfig=", "cluster://h:1?secret_file="),
    ],
)
def test_an_empty_tls_option_is_rejected(url):
    with pytest.raises(InvalidInput, match="is empty") as raised:
        registry.resolve(url)
    assert raised.value.field == re.split("[?&]", url)[-1].removesuffix("=")


def test_empty_tls_variables_do_not_start_a_voter_without_tls(tmp_path):
    flags = {"node": "a", "data_dir": str(tmp_path), "listen": "127.0.0.1:7400"}
    environment = {f"INCUMBENT_TLS_{name}": "" for name in ("CERTIFICATE", "KEY", "CA")}
    with pytest.raises(InvalidInput, match="tls_certificate: is empty"):
        serve_settings(None, environment, flags)


def test_a_password_that_starts_with_a_slash_is_rejected_and_not_shown():
    with pytest.raises(InvalidInput, match="%2F") as raised:
        registry.resolve("postgresql://app:/secret@localhost")
    assert "secret" not in str(raised.value)


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["cluster", "etcd", "kubernetes", "mysql", "redis", "zookeeper"])
async def test_an_encrypted_key_is_rejected_without_a_prompt(engine, tmp_path, capfd):
    files = Authority(tmp_path).issue("client")
    key = serialization.load_pem_private_key(files.key.read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"phrase")
    files.key.write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    )
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        url = url_of("etcd" if engine == "mysql" else engine, port, tmp_path, files)
        url = url.replace("etcd://", f"{engine}://").replace("timeout=0.5", "timeout=30")
        if engine == "kubernetes":
            paths = f'"client-certificate": "{files.certificate}", "client-key": "{files.key}", "token"'
            (tmp_path / "config").write_text((tmp_path / "config").read_text().replace('"token"', paths))
        with pytest.raises(InvalidInput, match="cannot be used"):
            await registry.connect(url)
    assert "pass phrase" not in capfd.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["etcd", "kubernetes", "redis"])
async def test_a_server_that_closes_during_the_handshake_is_reported_as_such(engine, tmp_path):
    async def close(reader, writer):
        await reader.read(65536)
        writer.close()

    async with await asyncio.start_server(close, "127.0.0.1", 0) as server:
        url = url_of(
            engine, server.sockets[0].getsockname()[1], tmp_path, Authority(tmp_path).issue("client")
        )
        async with asyncio.timeout(60):
            while True:  # on a busy machine, an attempt can time out first
                with pytest.raises(EngineUnavailable) as raised:
                    await registry.connect(url)
                if "may not use TLS" in str(raised.value):
                    break


@pytest.mark.slow
async def test_a_redis_without_auth_does_not_leak_the_password_through_its_error(tmp_path):
    running = redis(tmp_path, "--rename-command", "AUTH", "", persistent=False)
    with running as server, pytest.raises(NotAllowed, match="unknown command") as raised:
        await registry.connect(server.url().replace("://", "://:dummy-secret@"))
    assert "dummy-secret" not in str(raised.value)
    assert raised.value.__cause__ is None


@pytest.mark.slow
async def test_postgresqls_listed_grants_suffice_where_public_may_not_execute_functions():
    page = (Path(__file__).parents[2] / "docs/engines/postgresql.md").read_text()
    grants = re.search(r"## Permissions.*?```sql\n(.*?)```", page, re.DOTALL)[1]
    with postgres() as server:
        server.ask("CREATE ROLE app LOGIN; ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
        async with opened(server.url()):
            server.ask(grants)
        async with opened(re.sub(r"://[^@]*@", "://app@", server.url())) as engine:
            await lead(engine)
        server.ask("CREATE FUNCTION incumbent.later() RETURNS int LANGUAGE sql AS 'SELECT 1'")
        assert server.ask("SELECT has_function_privilege('app', 'incumbent.later()', 'EXECUTE')") == [(True,)]
