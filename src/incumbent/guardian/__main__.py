"""The helper process that ends the sessions of a dead process. `supervisor.Guardian` starts it."""

import signal
import sys

# Ignore the signals that tell a whole process group or service to end: Ctrl-C, a closed terminal, SIGTERM of a service
# manager. The guarded process may die of them, and then the helper has work to do. It ends after the guarded process, never
# before.
for ignored in ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGTSTP"):
    if hasattr(signal, ignored):
        signal.signal(getattr(signal, ignored), signal.SIG_IGN)


def main() -> int:
    import asyncio

    from incumbent.errors import ProtocolViolation
    from incumbent.guardian.session_ender import guard
    from incumbent.system.helper_link import link_to_parent

    try:
        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
            return runner.run(guard(*link_to_parent()))
    except ProtocolViolation as error:
        print(f"incumbent.guardian: {error}", file=sys.stderr)  # noqa: T201
        return 2


if __name__ == "__main__":
    sys.exit(main())
