"""Read a context from a kubeconfig. $KUBECONFIG may name several files: then the first definition counts, as with kubectl."""

import base64
import json
import os
import ssl
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from incumbent.engines.kubernetes.credentials import ApiAccess
from incumbent.engines.kubernetes.exec_plugin import API_VERSIONS, ExecPlugin
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.engines.tls import checking_context
from incumbent.errors import InvalidInput
from incumbent.net.address import is_loopback
from incumbent.system.textfile import read_bytes

KUBECONFIG_BYTES_MAX: Final = 1024 * 1024
NAMESPACE_DEFAULT: Final = "default"
_OWN_CREDENTIALS: Final = ("token", "tokenFile", "client-certificate", "client-certificate-data")
"""As in kubectl, these take precedence over `exec`."""


@dataclass(frozen=True, slots=True)
class KubeconfigPart:
    """An object of a kubeconfig. Its paths are relative to that file's folder."""

    file: Path
    said: Mapping[str, Any]
    prefix: str = ""  # of its keys in errors, such as "users[admin].user."

    def text(self, name: str) -> str:
        value = self.said.get(name) or ""
        if not isinstance(value, str):
            raise self.invalid(name, "is not a string", "put the value in quotes")
        return value

    def path(self, name: str) -> Path | None:
        value = self.text(name)
        return self.file.parent / value if value else None

    def decoded(self, name: str) -> bytes:
        try:
            return base64.b64decode(self.text(name), ignorechars=b"\r\n")
        except ValueError as error:
            raise self.invalid(name, "is not base64", "encode the value as base64") from error

    def child(self, name: str, said: Mapping[str, Any]) -> KubeconfigPart:
        return KubeconfigPart(self.file, said, f"{self.prefix}{name}.")

    def invalid(self, name: str, problem: str, fix: str) -> InvalidInput:
        """An error that names the file and the key. It leaves out the value, which may be a secret."""
        return _bad(f"{self.file}: {self.prefix}{name} {problem}", fix)


def read_access(settings: KubernetesSettings) -> ApiAccess:
    """Raises InvalidInput."""
    whole = Path(settings.kubeconfig)  # a path may have a colon in it
    paths = [whole] if whole.is_file() else [Path(path) for path in settings.kubeconfig.split(os.pathsep)]
    configs = [KubeconfigPart(path, _read(path)) for path in paths]
    context_name = settings.context or next(filter(None, (c.text("current-context") for c in configs)), "")
    if not context_name:
        raise _bad(
            f"{settings.kubeconfig} has no current-context", "set one, or add ?context=NAME to the URL"
        )
    context = _named(configs, "contexts", "context", context_name)
    cluster = _named(configs, "clusters", "cluster", context.text("cluster"))
    user_name = context.text("user")
    user = _named(configs, "users", "user", user_name) if user_name else KubeconfigPart(whole, {})
    _refuse_unsupported(cluster, user)
    try:
        server = urlsplit(_server_url(cluster))
        port = server.port
    except ValueError as error:
        raise cluster.invalid("server", "has an invalid host or port", "use https://host:port") from error
    if server.scheme not in ("http", "https") or not server.hostname:
        raise cluster.invalid("server", "is not an http or https URL", "use https://host:port")
    encrypted = server.scheme == "https"
    certificates = (
        cluster.path("certificate-authority"),
        user.path("client-certificate"),
        user.path("client-key"),
    )
    return ApiAccess(
        server.hostname,
        port or (443 if encrypted else 80),
        server.path.rstrip("/"),
        _tls(cluster, user) if encrypted else None,
        cluster.text("tls-server-name") or server.hostname,
        settings.namespace or context.text("namespace") or NAMESPACE_DEFAULT,
        token_file=user.path("tokenFile"),
        static_token=_token(user),
        files=(*paths, *(path for path in certificates if path is not None)),
        plugin=_plugin(cluster, user),
    )


def _server_url(cluster: KubeconfigPart) -> str:
    """A server without a scheme gets TLS, unless it looks like a local `kubectl proxy`."""
    server = cluster.text("server")
    if "://" in server:
        return server
    has_ca = cluster.text("certificate-authority") or cluster.text("certificate-authority-data")
    if is_loopback(urlsplit(f"//{server}").hostname or "") and not has_ca:
        return f"http://{server}"
    return f"https://{server}"


def _token(user: KubeconfigPart) -> str:
    token = user.text("token").strip()  # a YAML block ends with a line break
    if not (token.isascii() and token.isprintable()):
        raise user.invalid("token", "cannot be sent in a header", "write it on one line, in ASCII")
    return token


def _plugin(cluster: KubeconfigPart, user: KubeconfigPart) -> ExecPlugin | None:
    said = user.said.get("exec")
    if not said or any(map(user.said.get, _OWN_CREDENTIALS)):
        return None
    if not isinstance(said, dict):
        raise user.invalid("exec", "is not an object", "add a command and an apiVersion to it")
    part = user.child("exec", said)
    command, arguments, env = part.text("command"), said.get("args") or [], said.get("env") or []
    if not command:
        raise part.invalid("command", "is missing", "set it to the plugin's executable")
    if part.text("apiVersion") not in API_VERSIONS:
        raise part.invalid("apiVersion", "is not supported", f"use {' or '.join(API_VERSIONS)}")
    if part.text("interactiveMode") not in ("", "Never", "IfAvailable"):
        raise part.invalid("interactiveMode", "requires a terminal", "set it to Never or IfAvailable")
    if not isinstance(arguments, list) or not all(isinstance(each, str) for each in arguments):
        raise part.invalid("args", "is not a list of strings", "put each argument in quotes")
    if not isinstance(env, list) or not all(isinstance(each, dict) and each.get("name") for each in env):
        raise part.invalid("env", "is not a list of variables", "give each a name and a value")
    variables = [part.child(f"env[{number}]", each) for number, each in enumerate(env)]
    return ExecPlugin(
        (str(user.file.parent / command) if os.sep in command else command, *arguments),
        {variable.text("name"): variable.text("value") for variable in variables},
        part.text("apiVersion"),
        _cluster_info(cluster) if said.get("provideClusterInfo") else None,
        part.text("installHint"),
        partial(_tls, cluster, user),
    )


def _cluster_info(cluster: KubeconfigPart) -> dict[str, object]:
    """What `provideClusterInfo` passes to the plugin."""
    try:
        authority = _pem(cluster, "certificate-authority")
    except OSError as error:
        raise cluster.invalid(
            "certificate-authority", f"cannot be read: {error}", "correct the path"
        ) from error
    info: dict[str, object] = {
        "server": cluster.text("server"),
        "tls-server-name": cluster.text("tls-server-name"),
        "certificate-authority-data": base64.b64encode(authority).decode(),
    }
    extensions = cluster.said.get("extensions")
    for each in extensions if isinstance(extensions, list) else ():
        if isinstance(each, dict) and each.get("name") == "client.authentication.k8s.io/exec":
            info["config"] = each.get("extension")
    return {name: value for name, value in info.items() if value}


def _read(path: Path) -> Mapping[str, Any]:
    data = read_bytes("kubeconfig", path, bytes_max=KUBECONFIG_BYTES_MAX)
    try:
        config = _parse(path, data)
    except UnicodeDecodeError:  # it contains the whole file, with its tokens
        raise _bad(f"{path} is not UTF-8 or UTF-16", "save it as UTF-8") from None
    except RecursionError as error:
        raise _bad(f"{path} is nested too deeply", "check that it is a kubeconfig") from error
    except ValueError as error:
        raise _bad(f"{path} contains an invalid date or number", "put the value in quotes") from error
    if not isinstance(config, dict):
        raise _bad(f"{path} does not contain an object", "check that it is a kubeconfig")
    return config


def _parse(path: Path, data: bytes) -> object:
    """JSON comes first, because it needs no optional library. Its parser also detects the encoding."""
    try:
        return json.loads(data)
    except json.JSONDecodeError as error:
        if error.doc.lstrip().startswith("{"):
            raise _bad(
                f"{path}, line {error.lineno}: invalid JSON ({error.msg})", "correct the syntax"
            ) from error
        text = error.doc
    return _read_yaml(path, text)


def _read_yaml(path: Path, text: str) -> object:
    try:
        import yaml  # type: ignore[import-untyped]  # noqa: PLC0415  - optional
    except ImportError as error:
        raise _bad(f"{path} is YAML, but PyYAML is not installed", "pip install pyyaml") from error
    try:
        first = next(yaml.safe_load_all(text), None)  # kubectl ignores further documents
    except (yaml.MarkedYAMLError, yaml.reader.ReaderError) as error:
        position = error.problem_mark.index if isinstance(error, yaml.MarkedYAMLError) else error.position
        line = text.count("\n", 0, position) + 1
        # PyYAML's own message quotes the line, which may contain a token.
        raise _bad(
            f"{path}, line {line}: invalid YAML", "correct the syntax, and indent with spaces, not tabs"
        ) from None
    return {} if first is None else first


def _refuse_unsupported(cluster: KubeconfigPart, user: KubeconfigPart) -> None:
    for part, name, fix in (
        (user, "auth-provider", "use an exec plugin, a tokenFile or a service account"),
        (user, "username", "use a tokenFile, because API servers no longer accept passwords"),
        (user, "as", "use a dedicated service account instead of impersonation"),
        (cluster, "insecure-skip-tls-verify", "set certificate-authority instead"),
        (cluster, "proxy-url", "specify a server that can be reached directly"),
    ):
        if part.said.get(name):
            raise part.invalid(name, "is not supported", fix)


def _tls(cluster: KubeconfigPart, user: KubeconfigPart, from_plugin: bytes = b"") -> ssl.SSLContext:
    inline, authority = cluster.decoded("certificate-authority-data"), cluster.path("certificate-authority")
    with _loading(cluster, "certificate-authority-data" if inline else "certificate-authority"):
        if inline:
            # Only comments can contain other characters, and the library rejects them.
            tls = checking_context(inline=inline.decode("ascii", "backslashreplace"))
        else:
            tls = checking_context(str(authority) if authority else None)
    certificate, key = user.path("client-certificate"), user.path("client-key")
    certificate_data, key_data = (user.decoded(f"client-{part}-data") for part in ("certificate", "key"))
    if from_plugin or certificate_data or key_data:
        source = "exec's certificate" if from_plugin else "client-certificate-data or client-key-data"
        # The file has mode 0600. The library loads from files only.
        with _loading(user, source), tempfile.NamedTemporaryFile() as pem:
            pem.write(from_plugin or _pem(user, "client-certificate") + b"\n" + _pem(user, "client-key"))
            pem.flush()
            tls.load_cert_chain(pem.name, password="")  # or OpenSSL prompts
    elif certificate:
        with _loading(user, "client-certificate or client-key"):
            tls.load_cert_chain(certificate, key, password="")
    return tls


def _pem(part: KubeconfigPart, name: str) -> bytes:
    """The inline data, or else the file's contents, or else nothing. Raises OSError."""
    file = part.path(name)
    return part.decoded(f"{name}-data") or (file.read_bytes() if file else b"")


@contextmanager
def _loading(part: KubeconfigPart, name: str) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError) as error:  # a bad certificate is an OSError too
        raise part.invalid(
            name, f"cannot be used: {error}", "use valid PEM certificates and keys, saved as UTF-8"
        ) from error


def _named(configs: Sequence[KubeconfigPart], listed: str, kind: str, name: str) -> KubeconfigPart:
    for config in configs:
        entries = config.said.get(listed)
        for entry in entries if isinstance(entries, list) else ():
            if isinstance(entry, dict) and entry.get("name") == name and isinstance(entry.get(kind), dict):
                return config.child(f"{listed}[{name[:80]}].{kind}", entry[kind])
    files = " or ".join(str(config.file) for config in configs)
    raise _bad(
        f"there is no {kind} named {name[:80]!r} in {files}", f"add it to `{listed}`, or use another one"
    )


def _bad(problem: str, fix: str) -> InvalidInput:
    return InvalidInput("kubeconfig", problem, fix)
