"""The engine for one host: processes share a directory, and need no server.

    local:///var/lib/app?busy_timeout=5

With `detect_death=no` the death of a process does not end its sessions: for a supervisor whose work may outlive it.

SQLite stores the state, datagrams wake waiting processes, and the kernel tells when the leader's process has died. The database
records the boot in which it was used: sessions of an earlier boot are over, because all their processes are dead.
"""

from pathlib import Path
from typing import NamedTuple

from incumbent.engines.api import Engine
from incumbent.engines.url import EngineUrl, read_url
from incumbent.errors import InvalidInput
lazy from incumbent.engines.local.directory import is_used, temporary_beside
lazy from incumbent.engines.local.engine import LocalEngine

OPTIONS = ("busy_timeout", "detect_death")


class LocalSettings(NamedTuple):
    directory: Path
    busy_timeout_s: float
    detect_death: bool


async def connect(url: str) -> Engine:
    """Open the engine. Creates the directory (0700) if it is missing.

    Raises InvalidInput for a wrong URL, a network file system, or a directory or file that others own; Unsupported if the
    kernel does not identify the boot; StorageCorrupt for a damaged file. Writes nothing before these checks.
    """
    return await open_engine(read_settings(url))


async def open_engine(settings: LocalSettings) -> Engine:
    directory, busy_timeout_s, detect_death = settings
    return await LocalEngine.open(directory, busy_timeout_s=busy_timeout_s, detect_death=detect_death)


async def look(url: str) -> Engine:
    """As `connect`, but create nothing. Raises NeverUsed if there is no database."""
    directory, busy_timeout_s, _ = read_settings(url)
    return await LocalEngine.open(directory, busy_timeout_s=busy_timeout_s, look=True)


async def try_out(url: str) -> Engine:
    """As `connect`, for measurements. If the directory was never used, measures a temporary one on the same disk: a directory that
    root creates before the service's first start would be closed to the service."""
    settings = read_settings(url)
    if is_used(settings.directory):
        return await open_engine(settings)
    temporary = temporary_beside(settings.directory)
    return await LocalEngine.open(temporary, busy_timeout_s=settings.busy_timeout_s, remove=True)


def read_settings(url: str | EngineUrl) -> LocalSettings:
    """Raises InvalidInput(field="url")."""
    parsed = read_url(url)
    parsed.allow_options(OPTIONS)
    if parsed.hosts or parsed.user is not None:
        raise InvalidInput("url", "a local:// URL cannot have a host", "use local:///absolute/directory")
    if not parsed.path.startswith("/") or not parsed.path.strip("/") or "\0" in parsed.path:
        raise InvalidInput("url", "has no directory", "use local:///absolute/directory")
    if parsed.options.get("detect_death", "yes") not in ("yes", "no"):
        raise InvalidInput(
            "url", "detect_death is not a valid boolean", "use detect_death=no, or omit the option"
        )
    detect_death = parsed.options.get("detect_death") != "no"
    return LocalSettings(Path(parsed.file_path), parsed.seconds("busy_timeout", 5.0), detect_death)
