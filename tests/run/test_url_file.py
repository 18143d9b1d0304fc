"""`incumbent run @FILE` follows a rotated password, and is not ready while the engine rejects it."""

import os

import pytest

from incumbent.cli.options import url_reader
from incumbent.run.url_source import UrlSource
from tests.net.ports import free_port
from tests.run.hosts import hosts_in, until
from tests.run.test_service import status_of
from tests.servers.redis import redis


def test_an_unusable_file_keeps_the_previous_url(tmp_path, caplog):
    file = tmp_path / "url"
    file.touch()
    source, seen = UrlSource("local:///old", url_reader(f"@{file}")), []
    for text in ("", "", "nonesuch://:secret@host", "local:///new\n"):
        file.write_text(text)
        seen.append(source.refresh())
    assert seen == ["local:///old"] * 3 + ["local:///new"]
    assert caplog.text.count("keeping the previous URL") == 2
    assert "secret" not in caplog.text


def test_only_a_regular_file_is_read_again(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert url_reader(f"@{tmp_path}/pipe") is None
    assert url_reader("local:///x") is None


@pytest.mark.slow
@pytest.mark.long
def test_a_rotated_password_needs_no_restart(tmp_path):
    file, log, port = tmp_path / "url", tmp_path / "log", free_port()
    with redis(tmp_path) as server, hosts_in(tmp_path) as hosts, log.open("wb") as stderr:

        def write(password):
            new = file.with_suffix(".new")
            new.write_text(server.url().replace("//", f"//app:{password}@") + "?accept=advisory")
            new.replace(file)

        def require(password):
            server.ask("ACL", "SETUSER", "app", "on", "resetpass", f">{password}", "~*", "&*", "+@all")
            server.ask("CLIENT", "KILL", "USER", "app")

        def statuses():
            return status_of(port, "/leader"), status_of(port, "/ready")

        write("s3cret-1")
        require("s3cret-1")
        hosts.url = f"@{file}"
        process = hosts.start("sleep", "600", options=("--restart", "--http", str(port)), stderr=stderr)
        until(lambda: statuses() == (200, 200), "it leads", 90)
        require("s3cret-2")
        until(lambda: statuses() == (503, 503), "it is rejected", 90)
        write("s3cret-3")  # before the server knows it
        until(lambda: "; trying again" in log.read_text(), "the new URL is rejected too", 90)
        assert statuses() == (503, 503)
        require("s3cret-3")
        until(lambda: statuses() == (200, 200), "it leads again", 90)
        assert process.poll() is None
    assert "s3cret" not in log.read_text()
