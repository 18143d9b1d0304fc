"""Reads a file to which other processes are appending."""

from pathlib import Path


def complete_lines(path: Path) -> list[str]:
    """Leave out an unfinished last line: a reader can see half of a write that crosses a page boundary."""
    return path.read_bytes().rpartition(b"\n")[0].decode().splitlines()
