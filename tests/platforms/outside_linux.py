"""Whole programs on macOS and Windows. `make test-platforms` names this file, so `make test` does not collect it."""

import json
import os
import pkgutil
import re
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from importlib import import_module
from urllib.parse import urlsplit

import pytest

import incumbent
from incumbent.demo.ports import reserve_port
from incumbent.engines.mysql.settings import MysqlSettings
from incumbent.errors import InvalidInput, Unsupported
from tests.platforms.programs import CANDIDATE, PATIENCE_S, ROOT, command, running, until

SERVERS = json.loads(os.environ.get("INCUMBENT_TEST_URLS", "{}"))
"""The URL and the TTL of each server that the caller has started."""
NAME = {"darwin": "macOS", "win32": "Windows"}[sys.platform]
pytestmark = pytest.mark.timeout(180)


def test_every_module_can_be_imported():
    failed, imported = {}, 0
    for module in pkgutil.walk_packages(incumbent.__path__, "incumbent.", onerror=lambda _: None):
        if module.name in ("incumbent.__main__", "incumbent.guardian.__main__"):  # they act when imported
            continue
        try:
            import_module(module.name)
            imported += 1
        except Exception as error:
            missing = error if isinstance(error, ModuleNotFoundError) else error.__cause__
            library = getattr(missing, "name", None)
            if not library or library.partition(".")[0] in (*sys.stdlib_module_names, "incumbent"):
                failed[module.name] = repr(error)
    assert failed == {}
    assert imported > 400


def test_readme_program_fails_over(tmp_path):
    program = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)[1]
    url, home = f"local://{tmp_path}/election", {"HOME": str(tmp_path), "USERPROFILE": str(tmp_path)}
    with running(tmp_path, "-c", program, **home) as first:
        token = int(first.wait_for("leading with token"))
        with running(tmp_path, "-c", program, **home) as second:
            until(
                lambda: (
                    f"-{second.process.pid}-" in command("status", url, "scheduler", "--timeout", "60").stdout
                ),
                "the queue",
            )
            first.kill()
            assert int(second.wait_for("leading with token")) > token


def fails_over_before_the_ttl(tmp_path, url, ttl_s):
    """Without a proof of death, the successor waits for at least two thirds of the TTL."""
    name = f"job-{os.urandom(4).hex()}"
    with running(tmp_path, "-c", CANDIDATE, url, ttl_s, name) as first:
        token = int(first.wait_for("leading with token"))
        with running(tmp_path, "-c", CANDIDATE, url, ttl_s, name) as second:
            second.wait_for("connected")
            assert "leading" not in second.output
            first.kill()
            assert int(second.wait_for("leading with token", ttl_s / 2)) > token
            assert second.process.communicate(b"") == (None, None)
            assert second.process.returncode == 0, second.output


def test_local_fails_over_before_the_ttl(tmp_path):
    fails_over_before_the_ttl(tmp_path, f"local://{tmp_path}/{'long-' * 20}", 60)


def test_built_in_cluster_fails_over_before_the_ttl(tmp_path):
    address = f"127.0.0.1:{reserve_port()}"
    serve = ("serve", "--node", "a", "--data-dir", tmp_path / "a", "--peers", f"a={address}")
    with ExitStack() as stack:
        voter = stack.enter_context(running(tmp_path, "-m", "incumbent", *serve))
        status = command("status", f"cluster://{address}", "platforms", "--timeout", "60")
        assert "nobody" in status.stdout, status.stderr + voter.output
        fails_over_before_the_ttl(tmp_path, f"cluster://{address}", 60)


if SERVERS:

    @pytest.mark.parametrize("engine", SERVERS)
    def test_server_fails_over_before_the_ttl(tmp_path, engine):
        fails_over_before_the_ttl(tmp_path, *SERVERS[engine])

    def test_status_on_postgresql(tmp_path):
        """psycopg rejects the default event loop of Windows."""
        (url, ttl_s), name = SERVERS["postgresql"], f"job-{os.urandom(4).hex()}"
        with running(tmp_path, "-c", CANDIDATE, url, ttl_s, name) as leader:
            leader.wait_for("leading with token")
            status = command("status", url, name, "--timeout", "60")
            assert f"-{leader.process.pid}-" in status.stdout, status.stderr


def test_dashboard_shows_the_leader(tmp_path):
    url = f"local://{tmp_path}/e"
    with running(tmp_path, "-c", CANDIDATE, url, 60, "job") as leader:
        leader.wait_for("leading with token")
        with running(tmp_path, "-m", "incumbent", "dashboard", url, "--listen", "0") as dashboard:
            page = urlsplit(dashboard.wait_for("The dashboard is at ").split()[0])
            with closing(HTTPConnection(page.netloc, timeout=PATIENCE_S)) as client:
                client.request("GET", "/")
                assert b"<html" in client.getresponse().read()
                client.request("GET", "/api/events")
                with client.getresponse() as events:
                    assert events.status == 200
                    assert any(f"-{leader.process.pid}-".encode() in line for line in events)
            assert "Traceback" not in dashboard.output


def test_demo_does_not_pick_a_reserved_port(tmp_path):
    port = reserve_port()
    program = f"from incumbent.demo import ports; ports.PORTS = [{port}]; ports.reserve_port()"
    with running(tmp_path, "-c", program) as other:
        other.wait_for("the demo found no free port")


def test_demo():
    """Under Wine 8 this can fail with a port "in use": Wine keeps the sockets of a process that is killed inside `select`."""
    done = command("demo", "--rounds", "1", "--json")
    assert done.returncode == 0, done.stdout + done.stderr


async def test_directory_that_all_users_may_write_to_is_refused(tmp_path):
    shared = "Z:/tmp" if os.environ.get("WINEPREFIX") else "C:/ProgramData" if NAME == "Windows" else "/tmp"
    with pytest.raises(InvalidInput, match="other users may write"):
        async with incumbent.connect(f"local://{shared}"):
            pass


async def test_what_is_not_ported_is_refused_in_one_sentence(tmp_path):
    url, reason = f"local://{tmp_path}/e", f"not available on {NAME}"
    done = command("run", url, "job", "--", "program")
    assert (done.returncode, done.stderr.count("\n")) == (125, 1)
    assert reason in done.stderr
    with pytest.raises(Unsupported, match=reason):
        async with incumbent.connect(url, resume=tmp_path / "resume"):
            pass
    async with incumbent.connect(url) as cluster:
        with pytest.raises(Unsupported, match=reason):
            async with cluster.election("job", on_stuck="kill").campaign():
                pass
    assert re.findall(r"no-[a-z-]+", command("doctor", url).stdout)[:3] == [
        "no-watchdog",
        "no-run",
        "no-resume",
    ]


@pytest.mark.parametrize("url", ["mysql://%2Frun%2Fmy.sock/app", "mysql:///app?unix_socket=/run/my.sock"])
def test_mysql_socket_is_rejected_only_on_windows(url):
    if NAME == "Windows":
        with pytest.raises(InvalidInput, match="not available on Windows"):
            MysqlSettings.parse(url)
    else:
        assert MysqlSettings.parse(url).hosts[0].name == "/run/my.sock"


def test_socket_in_a_mysql_option_file_is_ignored_only_on_windows(tmp_path):
    (tmp_path / "my.ini").write_text("[client]\nsocket=/run/my.sock\n")
    settings = MysqlSettings.parse(f"mysql:///app?read_default_file={tmp_path / 'my.ini'}").completed()
    assert settings.hosts[0].name == ("localhost" if NAME == "Windows" else "/run/my.sock")
