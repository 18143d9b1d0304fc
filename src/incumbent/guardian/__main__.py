"""The helper process that ends the sessions of a dead process. `supervisor.Guardian` starts it."""

import signal
import sys
lazy import asyncio

from incumbent.errors import ProtocolViolation
lazy from incumbent.guardian.session_ender import guard
lazy from incumbent.system.helper_link import link_to_parent

# Ignore the signals that tell a whole process group or service to end: Ctrl-C, a closed terminal, SIGTERM of a service
# manager. The guarded process may die of them, and then the helper has work to do. It ends after the guarded process, never
# before. The slow imports are lazy, so that this happens first.
for ignored in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGTSTP"):
    if hasattr(signal, ignored):
        signal.signal(getattr(signal, ignored), signal.SIG_IGN)


def main() -> int:
    try:
        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
            return runner.run(guard(*link_to_parent()))
    except ProtocolViolation as error:
        print(f"incumbent.guardian: {error}", file=sys.stderr)  # noqa: T201
        return 2


if __name__ == "__main__":
    sys.exit(main())
