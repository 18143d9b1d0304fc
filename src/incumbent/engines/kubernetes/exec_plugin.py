"""Credentials from a kubeconfig's `exec` plugin, as EKS, GKE and AKS use.

The plugin runs on a thread, ahead of the expiry. Requests keep using the previous credentials meanwhile, even expired ones: only
the server decides whether they are still valid.
"""

import asyncio
import json
import math
import os
import selectors
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

import msgspec

from incumbent.engines.kubernetes.refusals import Unauthorized
from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput
from incumbent.system import native
from incumbent.system.backoff import Backoff
from incumbent.system.helper_call import helper_mark
from incumbent.system.process_control import kill_group
from incumbent.system.tasks import start_task
from incumbent.system.threads import in_thread
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

API_VERSIONS: Final = ("client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1")
PLUGIN_TIMEOUT_S: Final = 30.0
OUTPUT_BYTES_MAX: Final = 1024 * 1024
STDERR_CHARS_MAX: Final = 500
REFRESH_BEFORE_S: Final = 300.0
"""How long before the expiry the plugin runs again, but not before half of the remaining time has passed."""
PAUSE_S_MIN: Final = 1.0
"""Between two runs. The pause grows while the plugin fails or returns the same credentials. Some plugins return a
cached token until it expires, so the expiry and the first 401 end the pause."""
PAUSE_S_MAX: Final = 10.0
STOP_WITHIN_S: Final = 0.05

logger = get_logger(__name__)


class _Status(msgspec.Struct, rename="camel"):
    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: datetime | None = None


class _ExecCredential(msgspec.Struct, rename="camel"):
    api_version: str
    kind: str
    status: _Status


@dataclass(frozen=True, slots=True)
class PluginCredential:
    token: str = field(repr=False)
    pem: str = field(repr=False)  # the client certificate and its key, or ""
    expires_s: float | None = field(compare=False)  # by the wall clock
    tls: ssl.SSLContext | None = field(compare=False)  # presents that certificate

    @property
    def left_s(self) -> float:
        return math.inf if self.expires_s is None else self.expires_s - time.time()


@dataclass(frozen=True, slots=True)
class ExecPlugin:
    command: tuple[str, ...] = field(repr=False)
    env: Mapping[str, str] = field(repr=False)
    api_version: str
    cluster: Mapping[str, object] | None  # only with provideClusterInfo
    install_hint: str
    make_tls: Callable[[bytes], ssl.SSLContext] = field(compare=False)

    def run(self, stop: threading.Event) -> PluginCredential:
        """Blocks. Raises InvalidInput if the command or its output is unusable, and EngineUnavailable if it fails."""
        if os.name == "nt":  # its pipes cannot be waited for
            raise self._unusable(
                "cannot be run on Windows", "put a token or a certificate into the kubeconfig"
            )
        spec = {"interactive": False, **({} if self.cluster is None else {"cluster": self.cluster})}
        info = json.dumps(
            {"apiVersion": self.api_version, "kind": "ExecCredential", "spec": spec}, default=str
        )
        mark, _, own = helper_mark().partition("=")
        try:
            process = native.popen(
                self.command,
                env={**os.environ, **self.env, "KUBERNETES_EXEC_INFO": info, mark: own},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        except (OSError, ValueError) as error:
            hint = " ".join(self.install_hint.split()) or "install it, or correct exec.command"
            raise self._unusable(f"cannot be started: {error}", hint) from error
        with process:
            try:
                output, errors = self._read(process, stop)
            finally:
                if process.returncode is None:
                    with suppress(ProcessLookupError):
                        kill_group(process)
        if process.returncode:
            said = " ".join(errors.decode(errors="replace").split())[-STDERR_CHARS_MAX:]
            raise EngineUnavailable(
                f"the exec plugin {self.command[0]} exited with {process.returncode}: {said}"
            )
        return self._parse(output)

    def _read(self, process: subprocess.Popen[bytes], stop: threading.Event) -> tuple[bytes, bytes]:
        """Read until the plugin exits. A daemon that it started may keep the pipes open."""
        assert process.stdout is not None
        assert process.stderr is not None
        output, errors = bytearray(), bytearray()
        deadline_s = time.monotonic() + PLUGIN_TIMEOUT_S
        with selectors.DefaultSelector() as selector:
            selector.register(process.stdout, selectors.EVENT_READ, output)
            selector.register(process.stderr, selectors.EVENT_READ, errors)
            while not stop.is_set() and time.monotonic() < deadline_s:
                exited = process.poll() is not None
                ready = selector.select(0 if exited else STOP_WITHIN_S)
                if exited and not ready:
                    return bytes(output), bytes(errors)
                for key, _ in ready:
                    if data := os.read(key.fd, 65536):
                        key.data.extend(data)
                    else:
                        selector.unregister(key.fileobj)
                if len(output) + len(errors) > OUTPUT_BYTES_MAX:
                    raise self._unusable("printed more than 1 MiB")
        raise EngineUnavailable(f"the exec plugin {self.command[0]} did not finish in {PLUGIN_TIMEOUT_S:g} s")

    def _parse(self, output: bytes) -> PluginCredential:
        is_json = output.lstrip().startswith(b"{")
        decode = msgspec.json.decode if is_json else msgspec.yaml.decode
        try:
            said = decode(output, type=_ExecCredential)
        except ImportError:
            raise self._unusable("did not print JSON", "if it prints YAML, pip install pyyaml") from None
        except msgspec.DecodeError, ValueError, RecursionError:  # not chained: it may quote a secret
            raise self._unusable("did not print a JSON or YAML ExecCredential with a status") from None
        if (said.api_version, said.kind) != (self.api_version, "ExecCredential"):
            problem = (
                f"printed {said.kind[:40]} {said.api_version[:80]}, not ExecCredential {self.api_version}"
            )
            raise self._unusable(problem, "correct exec.apiVersion")
        status = said.status
        token, certificate, key = status.token or "", status.client_certificate_data, status.client_key_data
        if bool(certificate) != bool(key) or not (token or key):
            raise self._unusable("must print a token, or a client certificate with its key")
        if not (token.isascii() and token.isprintable()):
            raise self._unusable("printed a token that cannot be sent in a header")
        pem = f"{certificate}\n{key}" if key else ""
        expires_s = None if status.expiration_timestamp is None else status.expiration_timestamp.timestamp()
        return PluginCredential(token, pem, expires_s, self.make_tls(pem.encode()) if pem else None)

    def _unusable(self, problem: str, fix: str = "check it with kubectl") -> InvalidInput:
        return InvalidInput("kubeconfig", f"the exec plugin {self.command[0]} {problem}", fix)


class PluginRunner:
    """Keeps a plugin's credentials fresh, from the first `get` until `close`."""

    def __init__(self, plugin: ExecPlugin) -> None:
        self.plugin = plugin
        self._current: PluginCredential | None = None
        self._error: IncumbentError | None = None  # of the last run
        self._rejected = asyncio.Event()
        self._ran = asyncio.Event()
        self._stop = threading.Event()
        self._task: asyncio.Task[None] | None = None

    async def get(self, timeout_s: float, *, afresh: bool = False) -> PluginCredential:
        """Waits only for the first credentials, or with `afresh` for those that replace rejected ones.

        Raises EngineUnavailable, and InvalidInput until the plugin has worked once.
        """
        if self._stop.is_set():
            raise EngineUnavailable("this client is closed")
        if self._task is None:
            self._task = start_task(self._refresh(), name="incumbent-kubernetes-credentials")
        if self._current is not None and not (afresh and self._rejected.is_set()):
            return self._current
        try:
            async with asyncio.timeout(timeout_s):
                await self._ran.wait()
        except TimeoutError:
            late = f"the exec plugin {self.plugin.command[0]} did not provide credentials in time"
            raise EngineUnavailable(str(self._error or late)) from None
        if self._current is None:
            raise self._error or EngineUnavailable("this client is closed")
        if self._error is not None:
            raise Unauthorized(f"the API server rejected the credentials, and {self._error}")
        return self._current

    def rejected(self, credential: PluginCredential) -> None:
        """The server answered 401 to a request with these credentials."""
        if credential is self._current:
            self._rejected.set()

    def replace(self, plugin: ExecPlugin) -> None:
        """The kubeconfig or its certificates changed."""
        self.plugin = plugin
        self._rejected.set()

    async def close(self) -> None:
        self._stop.set()
        self._rejected.set()
        if self._task is not None:
            await asyncio.shield(self._task)

    async def _refresh(self) -> None:
        backoff = Backoff(min_s=PAUSE_S_MIN, max_s=PAUSE_S_MAX)
        was_rejected = False  # whether the last run was to replace rejected credentials
        situation: object = None
        try:
            while not self._stop.is_set():
                before, former = self._current, situation
                was_rejected = was_rejected or self._rejected.is_set()
                await self._run_once()
                left_s = 0.0 if self._current is None else self._current.left_s
                situation = (self._current, left_s > 0, was_rejected)
                if situation != former:
                    backoff.reset()
                await self._wait(backoff.next_s(), left_s, was_rejected=was_rejected)
                was_rejected = was_rejected and self._current == before
        finally:
            self._stop.set()  # also when the event loop cancels its last tasks
            self._ran.set()

    async def _run_once(self) -> None:
        try:
            self._current, self._error = await in_thread(self.plugin.run, self._stop), None
        except (IncumbentError, OSError, RuntimeError) as error:  # the last two: no descriptors or threads
            if self._current is not None and self._error is None and not self._stop.is_set():
                logger.warning("using the previous credentials: %s", error)
            self._error = error if isinstance(error, IncumbentError) else EngineUnavailable(str(error))
        if not self._stop.is_set():
            self._rejected.clear()
        self._ran.set()
        self._ran = asyncio.Event()

    async def _wait(self, pause_s: float, left_s: float, *, was_rejected: bool) -> None:
        """Wait until the next run is due. After a 401 that is not the first, wait at least `pause_s`."""
        loop = asyncio.get_running_loop()
        pause_s = min(pause_s, left_s) if left_s > 0 else pause_s
        earliest_s = loop.time() + (pause_s if was_rejected else 0.0)
        due_s = pause_s if self._error is not None else max(pause_s, left_s - REFRESH_BEFORE_S, left_s / 2)
        with suppress(TimeoutError):
            async with asyncio.timeout(None if math.isinf(due_s) else due_s):
                await self._rejected.wait()
        while not self._stop.is_set() and loop.time() < earliest_s:
            await sleep(STOP_WITHIN_S)
