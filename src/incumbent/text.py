"""Text from outside, shown in terminals and logs: one line each, with nothing that steers a terminal.

Names, values and reasons come from other processes, and errors quote what servers say. A line break in one of them would forge
a line of the log; an escape sequence would change the operator's screen.
"""

from collections.abc import Iterable
lazy import logging


def one_line(text: str) -> str:
    r"""`text` with each character that is not printable written as an escape: a line break as \n."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def join_lines(lines: Iterable[str]) -> str:
    """What a command prints: as many lines as it was given."""
    return "\n".join(map(one_line, lines))


def _keep_in_one_line(record: logging.LogRecord) -> bool:
    """A filter for a logger."""
    try:
        message = record.getMessage()
    except Exception:  # the handler reports a message that cannot be formatted
        return True
    if not message.isprintable():
        record.msg = one_line(message)
        record.args = ()
    return True


def get_logger(name: str) -> logging.Logger:
    """As `logging.getLogger`, for every module of this package: a filter counts for the logger that it is added to, and for no
    logger below that one."""
    logger = logging.getLogger(name)
    logger.addFilter(_keep_in_one_line)
    return logger


def describe_damage(error: Exception) -> str:
    """Describe an error from decoding a stored JSON object. The text of a KeyError is only the key."""
    return f"the key {error} is missing" if isinstance(error, KeyError) else str(error)
