"""Decides the exit code after COMMAND has run, so that 0 and 75 never hide lost work."""

from incumbent.run.options import EXIT_CUT_OFF, EXIT_NOT_LEADING, EXIT_TIME_LIMIT, RunOptions
from incumbent.run.signals import INTERRUPTED
from incumbent.text import get_logger

logger = get_logger("incumbent.run")


def final_code(options: RunOptions, code: int, *, was_stopped: bool, had_leftovers: bool) -> int:
    """`code` is COMMAND's. A service that was told to stop keeps it, because its unit relies on that."""
    # A calling script only stops after Ctrl-C if the code remains.
    if options.is_job and was_stopped and code not in (INTERRUPTED, EXIT_TIME_LIMIT):
        logger.error(
            "%s: COMMAND was told to stop, so its work may be incomplete (exit code %d)",
            options.election,
            code,
        )
        return EXIT_CUT_OFF
    if options.is_job and code == EXIT_NOT_LEADING:
        logger.error(
            "%s: COMMAND failed with exit code %d, which would mean a skipped run", options.election, code
        )
        return EXIT_CUT_OFF
    if code == 0 and had_leftovers and not was_stopped:
        return EXIT_CUT_OFF
    return code
