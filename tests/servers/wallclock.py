"""A wall clock of a server's own, which can be stepped while it runs. Needs no root, only a C compiler."""

from pathlib import Path
from typing import Final

from tests.servers.compiler import build_library

SOURCE: Final = Path(__file__).with_suffix(".c")


class WallClock:
    """Give `environment` to what is started. The directory has to be one that its user can read."""

    def __init__(self, directory: Path) -> None:
        library = directory / "wallclock.so"
        self._file = directory / "wallclock"
        build_library(SOURCE, library)
        self._file.write_bytes(bytes(8))
        for path in (library, self._file):
            path.chmod(0o755)
        self.environment = {"LD_PRELOAD": str(library), "WALLCLOCK_STEP": str(self._file)}

    def step(self, seconds: int) -> None:
        """Wrong by so much from now on. Forwards is positive."""
        with self._file.open("r+b") as file:  # it is mapped there, so it must stay the same file
            file.write(seconds.to_bytes(8, "little", signed=True))
