"""`incumbent dashboard` as a process: who may connect, what it changes, and what it sends."""

import base64
import json
import ssl
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from urllib.parse import urlsplit

import pytest
import trustme

from incumbent import blocking
from tests.dashboard.processes import WAIT_S, connection, served, viewing
from tests.examples import ROOT
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]

PASSWORD, ENGINE_PASSWORD = "correct-horse-battery", "engine-secret-4711"
PAUSE = {"election": "jobs", "verb": "pause", "reason": "testing"}
JSON = {"Content-Type": "application/json"}


def basic(credentials):
    return {"Authorization": "Basic " + base64.b64encode(credentials.encode()).decode()}


ADA = basic(f"ada:{PASSWORD}")


def request(url, path="/", headers=None, body=None):
    with connection(url) as link:
        link.request("GET" if body is None else "POST", path, body and json.dumps(body), headers or {})
        with link.getresponse() as response:
            response.text = response.read().decode()
            return response


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    directory = tmp_path_factory.mktemp("dashboard")
    (directory / "users").write_text(f"# operators\nada:{PASSWORD}\n")
    return directory


@pytest.fixture(scope="module")
def cluster(files):
    with (
        blocking.connect(f"local://{files}/engine", ttl=120) as connected,
        connected.election("jobs", candidate="a").campaign(),
    ):
        yield connected


@pytest.fixture(scope="module")
def read_only(cluster, files):
    with served("dashboard", f"local://{files}/engine") as dashboard:
        yield dashboard.url


@pytest.fixture(scope="module")
def guarded(cluster, files):
    options = ("--credentials-file", files / "users", "--allow-changes", "--allow-host", "Leaders.test")
    with (
        (files / "log").open("w") as log,
        served("dashboard", f"local://{files}/engine", *options, stderr=log) as dashboard,
    ):
        with viewing(dashboard.url, ADA) as viewer:
            viewer.until_live()
        yield dashboard.url


def test_by_default_it_is_read_only_and_on_loopback(cluster, read_only):
    assert urlsplit(read_only).hostname == "127.0.0.1"
    with viewing(read_only) as viewer:
        assert [(row["name"], row["leader"]) for row in viewer.until_live().view["rows"]] == [("jobs", "a")]
        assert viewer.status["operations"] is False
    assert request(read_only, "/api/operations", JSON | ADA, PAUSE).status == 403
    assert request(read_only, "/api/demo", JSON, {"node": "a", "fault": "kill"}).status == 404
    assert cluster.election("jobs").operations.control().paused is None


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/", {}, 200),
        ("/", {"Host": "localhost:9000"}, 200),  # through an SSH tunnel
        ("/", {"Host": "[::1]"}, 200),
        ("/", {"Host": "other.test"}, 421),
        ("/", {"Host": "127.0.0.1.other.test"}, 421),
        ("/", {"Host": "192.0.2.1"}, 421),
        ("/", {"Host": ""}, 421),
        ("/", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"}, 200),
        ("/", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "iframe"}, 403),
        ("/api/events", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"}, 403),
        ("/api/events", {"Sec-Fetch-Site": "same-site"}, 403),
        ("/api/events", {"Origin": "http://127.0.0.1:1"}, 403),
        ("/static/../app.py", {}, 404),
    ],
)
def test_hosts_and_other_sites(read_only, path, headers, status):
    response = request(read_only, path, headers)
    assert response.status == status
    assert "default-src 'none'" in response.headers["Content-Security-Policy"]


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 401),
        (basic("ada:wrong"), 401),
        (basic(f"bob:{PASSWORD}"), 401),
        ({"Authorization": "Basic \xe9"}, 401),
        (ADA, 200),
        (ADA | {"Host": "leaders.test:443"}, 200),
        (ADA | {"Host": "192.0.2.1"}, 200),
        (ADA | {"Host": "other.test"}, 421),
    ],
)
def test_credentials(guarded, headers, status):
    assert request(guarded, "/", headers).status == status


@pytest.mark.parametrize(
    ("headers", "body", "status"),
    [
        (JSON, PAUSE, 401),
        (ADA | {"Content-Type": "text/plain"}, PAUSE, 403),
        (ADA | JSON | {"Origin": "http://other.test"}, PAUSE, 403),
        (ADA | JSON | {"Origin": "null"}, PAUSE, 403),
        (ADA | JSON, PAUSE | {"reason": " "}, 400),
        (ADA | JSON, PAUSE | {"reason": "x" * 201}, 400),
        (ADA | JSON, PAUSE | {"verb": "evict"}, 400),
        (ADA | JSON, PAUSE | {"verb": "drain"}, 400),
        (ADA | JSON, PAUSE | {"election": None}, 400),
        (ADA | JSON, PAUSE | {"verb": "release", "candidate": "a", "token": "x"}, 400),
        (ADA | JSON, PAUSE | {"election": "absent"}, 404),
    ],
)
def test_a_rejected_request_changes_nothing(cluster, guarded, headers, body, status):
    assert request(guarded, "/api/operations", headers, body).status == status
    assert cluster.election("jobs").operations.control().paused is None


def test_a_change_is_stored_logged_and_shown(cluster, files, guarded):
    def change(**body):
        return json.loads(request(guarded, "/api/operations", ADA | JSON, PAUSE | body).text)

    with viewing(guarded, ADA, view="election", name="jobs") as viewer:
        assert change(reason="first\nsecond") == {"ok": True, "text": "done"}
        paused = cluster.election("jobs").operations.control().paused
        assert (paused.by, paused.why) == ("ada", "first\nsecond")
        viewer.until(lambda v: v.view["paused"] and v.view["operations"])
        assert change(verb="resume")["ok"]
    assert not change(verb="handover", candidate="absent")["ok"]
    assert "ada requests pause on jobs: first\\nsecond\n" in (files / "log").read_text()


def test_a_proxy_must_pass_on_the_port_in_the_host_header(guarded):
    """nginx's `$http_host` has the port that the browser used, and `$host` lacks it."""
    assert "proxy_set_header Host $http_host;" in (ROOT / "docs/operations/dashboard.md").read_text()
    script = ADA | {"Origin": "https://leaders.test:8443"}
    assert request(guarded, "/static/app.js", script | {"Host": "leaders.test:8443"}).status == 200
    assert request(guarded, "/static/app.js", script | {"Host": "leaders.test"}).status == 403


def test_a_leader_that_works_is_not_forced_out(cluster, guarded):
    asked = {"verb": "evict", "candidate": "a", "token": str(cluster.election("jobs").leader().token)}
    response = request(guarded, "/api/operations", ADA | JSON, PAUSE | asked)
    assert (response.status, json.loads(response.text)["ok"]) == (200, False)
    assert cluster.election("jobs").leader().candidate == "a"


def test_an_outage_is_reported_without_the_password_and_ends_by_itself(tmp_path):
    user = ("--user", "app", "on", f">{ENGINE_PASSWORD}", "~*", "&*", "+@all")
    with redis(tmp_path, *user) as server, ExitStack() as stack:
        url = server.url().replace("//", f"//app:{ENGINE_PASSWORD}@") + "?accept=advisory"
        with blocking.connect(url, guardian=False) as cluster:
            cluster.election("jobs").operations.pause()
        viewer = stack.enter_context(viewing(stack.enter_context(served("dashboard", url)).url)).until_live()
        server.kill()
        viewer.until(lambda v: v.status["state"] == "unreachable")
        assert viewer.status["error"]
        assert viewer.status["as_of"] <= viewer.status["now"]
        server.start()
        assert [row["name"] for row in viewer.until_live().view["rows"]] == ["jobs"]
        assert b"redis://app:***@" in viewer.received
        assert ENGINE_PASSWORD.encode() not in viewer.received


def test_it_serves_https(cluster, files):
    authority, context, pem = trustme.CA(), ssl.create_default_context(), files / "server.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    authority.configure_trust(context)
    with (
        served(
            "dashboard", f"local://{files}/engine", "--tls-certificate", pem, "--tls-key", pem
        ) as dashboard,
        closing(HTTPSConnection(urlsplit(dashboard.url).netloc, timeout=WAIT_S, context=context)) as link,
    ):
        link.request("GET", "/")
        assert b"<title>incumbent" in link.getresponse().read()
