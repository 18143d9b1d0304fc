"""`incumbent dashboard` and `incumbent demo --web` reject unsafe options before they listen."""

import socket
from unittest.mock import Mock

import pytest

from incumbent.cli import main
from incumbent.cli.dashboard import command


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("dashboard local:///absent --listen 0.0.0.0:0", "needs credentials"),
        ("dashboard local:///absent --listen [::]:0", "needs credentials"),
        ("dashboard local:///absent --allow-changes", "needs credentials"),
        ("dashboard local:///absent --allow-host leaders.test", "needs credentials"),
        ("dashboard local:///absent --listen http", "--listen"),
        ("dashboard local:///absent --poll-rate 0", "--poll-rate"),
        ("dashboard local:///absent --tls-key key.pem", "--tls-key"),
        ("dashboard local:///absent --tls-certificate= --tls-key=", "--tls-certificate: is empty"),
        ("dashboard local:///absent --listen 0.0.0.0:0 --insecure", "needs credentials"),
        ("demo --web --listen 0.0.0.0:0", "loopback"),
        ("demo --web --json", "--json"),
        ("demo ring --web", "elections demo"),
        ("demo --listen 0", "--web"),
    ],
)
def test_an_option_is_rejected(arguments, message, capsys):
    assert main(arguments.split()) == 2
    assert message in capsys.readouterr().err


@pytest.mark.parametrize("content", ["", "hunter2", "ada:hunter2", ":hunter2-hunter2"])
def test_bad_credentials_are_rejected_and_not_quoted(content, tmp_path, capsys):
    (tmp_path / "users").write_text(content)
    assert main(["dashboard", "local:///absent", "--credentials-file", str(tmp_path / "users")]) == 2
    error = capsys.readouterr().err
    assert "--credentials-file" in error
    assert "hunter2" not in error


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--listen 0.0.0.0:0", 2),
        ("--listen 0.0.0.0:0 --insecure", 0),
        ("--listen 0.0.0.0:0 --tls-certificate cert.pem --tls-key key.pem", 0),
        ("--listen 127.0.0.1:0", 0),
    ],
)
def test_passwords_beyond_loopback_need_tls_or_insecure(options, code, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(command, "run_until_stopped", lambda serving: serving.close())
    monkeypatch.setattr(command, "logging", Mock())
    (tmp_path / "users").write_text("ada:a-long-password")
    words = ["dashboard", "local:///absent", "--credentials-file", str(tmp_path / "users"), *options.split()]
    assert main(words) == code
    assert ("--insecure" in capsys.readouterr().err) is (code == 2)


def test_a_port_in_use_is_named_with_a_way_out(capsys):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert main(["dashboard", "local:///absent", "--listen", str(port)]) == 2
    error = capsys.readouterr().err
    assert f"127.0.0.1:{port}" in error
    assert "--listen 0" in error


def test_a_missing_extra_is_named(monkeypatch, capsys):
    monkeypatch.setattr("incumbent.cli.dashboard.command.find_spec", lambda name: None)
    assert main(["dashboard", "local:///absent"]) == 2
    assert "pip install starlette uvicorn" in capsys.readouterr().err
