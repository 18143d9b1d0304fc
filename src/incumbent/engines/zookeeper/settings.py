"""Read the URL of a ZooKeeper: servers, path, login and certificates.

zookeeper://user:password@host:2181,host:2181/services?layout=kazoo
"""

from dataclasses import dataclass, field
from typing import Final

from incumbent.engines.password import CALL_S_MAX, Password, PasswordFunction
from incumbent.engines.tls import TLS_OPTIONS, ClientTls
from incumbent.engines.url import EngineUrl, read_url
from incumbent.engines.zookeeper.layout import QueueLayout
from incumbent.errors import InvalidInput
from incumbent.net.address import Address

__all__ = ["OPTIONS", "Address", "ZooKeeperSettings", "parse", "parse_text"]

OPTIONS: Final = ("layout", "password_file", "timeout", *TLS_OPTIONS)
CALL_TIMEOUT_S: Final = 5.0
"""How long one call may take, with all its attempts."""
PORT: Final = 2181
ROOT: Final = "/incumbent"
ROOT_BYTES_MAX: Final = 512
EXAMPLE: Final = "zookeeper://host:2181,host:2181/services"


@dataclass(frozen=True, slots=True)
class ZooKeeperSettings:
    hosts: tuple[Address, ...]
    root: str = ROOT  # absolute, without a slash at its end
    layout: QueueLayout = QueueLayout.KAZOO
    login: str | None = field(default=None, repr=False)  # user:password; only user: with a file or function
    tls: ClientTls | None = None
    timeout_s: float = CALL_TIMEOUT_S
    password_file: Password | None = None  # or a function

    def current_login(self) -> str | None:
        """Reads the password file. Raises InvalidInput if it has never been usable."""
        if isinstance(self.password_file, PasswordFunction):
            # ZooKeeper accepts any login as another identity, so nothing shows that a new password is due.
            self.password_file.start(every_s=CALL_S_MAX)
        return self.login if self.password_file is None else f"{self.login}{self.password_file.current()}"

    def check_files(self) -> None:
        """Raises InvalidInput for a file that cannot be used. With a bad TLS file, kazoo would retry for ever."""
        self.current_login()
        if self.tls is not None:
            self.tls.context()


def parse(url: str | EngineUrl) -> ZooKeeperSettings:
    """Raises InvalidInput naming the part of the URL and the fix."""
    settings = parse_text(url)
    settings.check_files()
    return settings


def parse_text(url: str | EngineUrl, password_function: PasswordFunction | None = None) -> ZooKeeperSettings:
    """Like `parse`, but does not open the TLS files."""
    parsed = read_url(url)
    parsed.allow_options(OPTIONS)
    if not parsed.hosts:
        raise InvalidInput("url", "has no host", f"use {EXAMPLE}")
    password = Password.with_user(parsed, password_function)
    return ZooKeeperSettings(
        tuple((host.name, host.port or PORT) for host in parsed.hosts),
        _root(parsed.path),
        _layout(parsed.options.get("layout", QueueLayout.KAZOO)),
        None if parsed.user is None else f"{parsed.user}:{parsed.password or ''}",
        ClientTls.from_options(parsed.options),
        parsed.seconds("timeout", CALL_TIMEOUT_S),
        None if parsed.user is None or parsed.password else password,
    )


def _root(path: str) -> str:
    root = path.rstrip("/")
    if not root:
        return ROOT
    steps = root.split("/")[1:]
    if any(step in ("", ".", "..") for step in steps) or not root.isprintable():
        raise InvalidInput("url", f"{root[:60]!r} is not a valid ZooKeeper path", f"use {EXAMPLE}")
    if steps[0] == "zookeeper":
        raise InvalidInput("url", "the path /zookeeper is reserved by ZooKeeper", f"use {EXAMPLE}")
    if len(root.encode()) > ROOT_BYTES_MAX:
        raise InvalidInput(
            "url", f"has a path of {len(root)} characters", f"use at most {ROOT_BYTES_MAX} bytes"
        )
    return root


def _layout(text: str) -> QueueLayout:
    try:
        return QueueLayout(text)
    except ValueError:
        known = " or ".join(QueueLayout)
        raise InvalidInput("layout", f"{text[:40]!r} is not a known layout", f"use {known}") from None
