"""The candidates of other languages, built."""

from pathlib import Path
from typing import Final

from tests.servers.packages import go_source, java_source

HERE: Final = Path(__file__).parent


def etcd() -> Path:
    return go_source(HERE / "etcd") / "etcd"


def kubernetes() -> Path:
    return go_source(HERE / "kubernetes") / "kubernetes"


def curator() -> str:
    """A class path."""
    return java_source(HERE / "curator")


EVERY: Final = (etcd, kubernetes, curator)
