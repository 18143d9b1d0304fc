"""Read a context from a kubeconfig. $KUBECONFIG may name several files: then the first definition counts, as with kubectl."""

from __future__ import annotations

import base64
import binascii
import json
import os
import ssl
import tempfile
from collections.abc import Mapping, Sequence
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

KUBECONFIG_BYTES_MAX: Final = 1024 * 1024
NAMESPACE_DEFAULT: Final = "default"
_OWN_CREDENTIALS: Final = ("token", "tokenFile", "client-certificate", "client-certificate-data")
"""As in kubectl, these take precedence over `exec`."""


@dataclass(frozen=True, slots=True)
class KubeconfigPart:
    """An object of a kubeconfig. Its paths are relative to that file's folder."""

    folder: Path
    said: Mapping[str, Any]

    def text(self, name: str) -> str:
        value = self.said.get(name) or ""
        if not isinstance(value, str):
            raise _bad(f"has a `{name}` that is not a string", "mend it")
        return value

    def path(self, name: str) -> Path | None:
        value = self.text(name)
        return self.folder / value if value else None

    def decoded(self, name: str) -> bytes:
        try:
            return base64.b64decode(self.text(name), validate=True)
        except binascii.Error as error:
            raise _bad(f"has a `{name}` that is not base64", "mend it") from error


def read_access(settings: KubernetesSettings) -> ApiAccess:
    """Raises InvalidInput."""
    whole = Path(settings.kubeconfig)  # a path may have a colon in it
    paths = [whole] if whole.is_file() else [Path(path) for path in settings.kubeconfig.split(os.pathsep)]
    configs = [KubeconfigPart(path.parent, _read(path)) for path in paths]
    context_name = settings.context or next(filter(None, (c.text("current-context") for c in configs)), "")
    if not context_name:
        raise _bad("names no current-context", "add ?context=NAME")
    context = _named(configs, "contexts", "context", context_name)
    cluster = _named(configs, "clusters", "cluster", context.text("cluster"))
    user_name = context.text("user")
    user = _named(configs, "users", "user", user_name) if user_name else KubeconfigPart(whole, {})
    _refuse_unsupported(cluster, user)
    server = urlsplit(cluster.text("server"))
    if server.scheme not in ("http", "https") or not server.hostname:
        raise _bad("has a cluster whose server is not an http or https URL", "write https://host:port")
    encrypted = server.scheme == "https"
    certificates = (
        cluster.path("certificate-authority"),
        user.path("client-certificate"),
        user.path("client-key"),
    )
    return ApiAccess(
        server.hostname,
        server.port or (443 if encrypted else 80),
        server.path.rstrip("/"),
        _tls(cluster, user) if encrypted else None,
        cluster.text("tls-server-name") or server.hostname,
        settings.namespace or context.text("namespace") or NAMESPACE_DEFAULT,
        token_file=user.path("tokenFile"),
        static_token=user.text("token"),
        files=(*paths, *(path for path in certificates if path is not None)),
        plugin=_plugin(cluster, user),
    )


def _plugin(cluster: KubeconfigPart, user: KubeconfigPart) -> ExecPlugin | None:
    said = user.said.get("exec")
    if not said or any(map(user.said.get, _OWN_CREDENTIALS)):
        return None
    if not isinstance(said, dict):
        raise _bad("has an `exec` that is not an object", "give it a command and an apiVersion")
    part = KubeconfigPart(user.folder, said)
    command, arguments, env = part.text("command"), said.get("args") or [], said.get("env") or []
    if not command:
        raise _bad("has an `exec` without a command", "set exec.command")
    if part.text("apiVersion") not in API_VERSIONS:
        raise _bad("has an `exec` with an unsupported apiVersion", f"use {' or '.join(API_VERSIONS)}")
    if part.text("interactiveMode") not in ("", "Never", "IfAvailable"):
        raise _bad("has an `exec` that needs a terminal", "set exec.interactiveMode to Never or IfAvailable")
    if not isinstance(arguments, list) or not all(isinstance(each, str) for each in arguments):
        raise _bad("has `exec.args` that are not a list of strings", "put each argument in quotes")
    if not isinstance(env, list) or not all(isinstance(each, dict) and each.get("name") for each in env):
        raise _bad("has an `exec.env` that is not a list of variables", "give each a name and a value")
    variables = [KubeconfigPart(user.folder, each) for each in env]
    return ExecPlugin(
        (str(user.folder / command) if os.sep in command else command, *arguments),
        {variable.text("name"): variable.text("value") for variable in variables},
        part.text("apiVersion"),
        _cluster_info(cluster) if said.get("provideClusterInfo") else None,
        part.text("installHint"),
        partial(_tls, cluster, user),
    )


def _cluster_info(cluster: KubeconfigPart) -> dict[str, object]:
    """What `provideClusterInfo` passes to the plugin."""
    authority, file = cluster.decoded("certificate-authority-data"), cluster.path("certificate-authority")
    try:
        authority = authority or (file.read_bytes() if file else b"")
    except OSError as error:
        raise _bad(f"has a certificate-authority that cannot be read: {error}", "correct the path") from error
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
    try:
        if path.stat().st_size > KUBECONFIG_BYTES_MAX:
            raise _bad("is larger than 1 MiB", "name a kubeconfig")
        text = path.read_text()
    except (OSError, UnicodeDecodeError) as error:
        raise _bad(f"cannot be read: {error}", "name a kubeconfig") from error
    try:
        config = json.loads(text) if text.lstrip().startswith("{") else _read_yaml(text)
    except (ValueError, RecursionError) as error:
        raise _bad("is neither JSON nor YAML", "name a kubeconfig") from error
    if not isinstance(config, dict):
        raise _bad("holds no object", "name a kubeconfig")
    return config


def _read_yaml(text: str) -> object:
    try:
        import yaml  # type: ignore[import-untyped]
    except ImportError as error:
        raise _bad("is YAML, and PyYAML is not installed", "pip install pyyaml") from error
    try:
        return yaml.safe_load(text)
    except yaml.YAMLError as error:
        raise ValueError("no YAML") from error


def _refuse_unsupported(cluster: KubeconfigPart, user: KubeconfigPart) -> None:
    for what, fix in (
        ("auth-provider", "use an exec plugin, a tokenFile or a service account"),
        ("username", "give a token by tokenFile: API servers no longer accept passwords"),
        ("as", "use a service account of its own in place of impersonation"),
    ):
        if user.said.get(what):
            raise _bad(f"has a user with `{what}`, which is not supported", fix)
    if cluster.said.get("insecure-skip-tls-verify"):
        raise _bad(
            "has a cluster with `insecure-skip-tls-verify`, which is refused",
            "name its certificate-authority",
        )
    if cluster.said.get("proxy-url"):
        raise _bad(
            "has a cluster with `proxy-url`, which is not supported",
            "name a server that can be reached directly",
        )


def _tls(cluster: KubeconfigPart, user: KubeconfigPart, from_plugin: bytes = b"") -> ssl.SSLContext:
    try:
        inline = cluster.decoded("certificate-authority-data")
        authority = cluster.path("certificate-authority")
        tls = checking_context(
            str(authority) if authority and not inline else None, inline=inline.decode() if inline else None
        )
        certificate, key = user.path("client-certificate"), user.path("client-key")
        certificate_data, key_data = (user.decoded(f"client-{part}-data") for part in ("certificate", "key"))
        if from_plugin or certificate_data or key_data:
            with tempfile.NamedTemporaryFile() as pem:  # 0600; the library loads from files only
                pem.write(from_plugin or certificate_data + b"\n" + key_data)
                pem.flush()
                tls.load_cert_chain(pem.name)
        elif certificate:
            tls.load_cert_chain(certificate, key)
    except (OSError, ValueError) as error:  # a bad certificate is an OSError too
        raise _bad(f"has certificates that cannot be used: {error}", "mend them") from error
    return tls


def _named(configs: Sequence[KubeconfigPart], listed: str, kind: str, name: str) -> KubeconfigPart:
    for config in configs:
        entries = config.said.get(listed)
        for entry in entries if isinstance(entries, list) else ():
            if isinstance(entry, dict) and entry.get("name") == name and isinstance(entry.get(kind), dict):
                return KubeconfigPart(config.folder, entry[kind])
    raise _bad(f"has no {kind} named {name[:80]!r}", "name one that is there")


def _bad(problem: str, fix: str) -> InvalidInput:
    return InvalidInput("kubeconfig", f"the kubeconfig {problem}", fix)
