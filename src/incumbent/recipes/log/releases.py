"""Which releases can replicate a log with this one. PURE."""

from typing import Final

PREVIOUS_RELEASE: Final = "0.8.0"


def too_old(who: str, release: str) -> str:
    """Why a peer is rejected, if its frames show that it runs `release` or an earlier one."""
    return (
        f"{who} runs incumbent {release} or earlier, but the oldest supported release is {PREVIOUS_RELEASE}; "
        "upgrade it, and keep its directory"
    )
