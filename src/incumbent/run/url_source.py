"""The engine's URL for `incumbent run`, which can change while it runs if it comes from a file."""

from collections.abc import Callable

from incumbent.engines.registry import check_url
from incumbent.errors import IncumbentError
from incumbent.text import get_logger

logger = get_logger("incumbent.run")


class UrlSource:
    """`read` returns the file's current URL, and is None if the URL cannot change."""

    def __init__(self, url: str, read: Callable[[], str] | None) -> None:
        self.url = url
        self._read = read
        self._problem = ""

    def refresh(self) -> str:
        """Read the file again, and return `url`. An unusable file is logged once and ignored."""
        if self._read is None:
            return self.url
        try:
            url = self._read()
            check_url(url)
        except IncumbentError as error:
            if str(error) != self._problem:
                logger.warning("keeping the previous URL: %s", error)
            self._problem = str(error)
        else:
            self.url, self._problem = url, ""
        return self.url
