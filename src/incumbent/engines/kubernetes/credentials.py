"""The address of an API server and the credentials for it, which are read again when their files change.

The kubelet replaces a pod's token regularly, and other tools replace certificates.
"""

import ssl
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from incumbent.engines.kubernetes.exec_plugin import ExecPlugin
from incumbent.engines.kubernetes.settings import KubernetesSettings
from incumbent.errors import EngineUnavailable

READ_AGAIN_S: Final = 10.0
"""How long a file is used before it is checked for changes, unless a request fails."""


@dataclass
class ApiAccess:
    """An API server's address, TLS context and credentials."""

    host: str
    port: int
    prefix: str  # of every path; usually empty
    tls: ssl.SSLContext | None
    server_name: str
    namespace: str
    token_file: Path | None = None
    static_token: str = field(default="", repr=False)
    files: tuple[Path, ...] = ()
    """The files that all of this was read from, except the token's."""
    settings: KubernetesSettings | None = None
    plugin: ExecPlugin | None = None
    _token: str = field(default="", init=False, repr=False)
    _token_read_at_s: float = field(default=float("-inf"), init=False)
    _looked_at_s: float = field(default_factory=time.monotonic, init=False)
    _versions: tuple[object, ...] = field(init=False, repr=False)

    def __post_init__(self) -> None:
        self._versions = _versions_of(self.files)

    def token(self) -> str:
        """The bearer token; "" with a client certificate. Raises EngineUnavailable when its file cannot be read."""
        if self.token_file is None:
            return self.static_token
        if time.monotonic() - self._token_read_at_s > READ_AGAIN_S:
            try:
                self._token = self.token_file.read_text().strip()
            except (OSError, UnicodeDecodeError) as error:
                raise EngineUnavailable(
                    f"the token file {self.token_file} cannot be read: {error}"
                ) from error
            self._token_read_at_s = time.monotonic()
        return self._token

    def distrust(self) -> None:
        """Read the files again before the next request, because this one may have failed with expired credentials."""
        self._token_read_at_s = self._looked_at_s = float("-inf")

    @property
    def location(self) -> tuple[str, int, str, str]:
        return self.host, self.port, self.prefix, self.namespace

    def has_changed(self) -> bool:
        """Whether a file has changed since it was read. Checked every READ_AGAIN_S."""
        if time.monotonic() - self._looked_at_s <= READ_AGAIN_S:
            return False
        self._looked_at_s = time.monotonic()
        return _versions_of(self.files) != self._versions


def _versions_of(files: Iterable[Path]) -> tuple[object, ...]:
    found: list[object] = []
    for path in files:
        try:
            status = path.stat()
            found.append((status.st_ino, status.st_size, status.st_mtime_ns))
        except OSError:
            found.append(None)
    return tuple(found)
