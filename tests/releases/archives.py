"""Writes the archives of fixtures, without the identity of the machine that records them."""

import json
import sqlite3
import tarfile
from contextlib import closing

HOST = "recorded-host"
OTHER = "another"


def hide_host_name(tree):
    """Make processes that run the source in `tree` use HOST, which is part of a candidate's default name."""
    (tree / "src/sitecustomize.py").write_text(f"import socket\nsocket.gethostname = lambda: {HOST!r}\n")


def hide_origin(session_file):
    page = json.loads(session_file.read_text())
    page["origin"] |= {"boot": OTHER, "machine": OTHER, "lock": [0, 0]}
    session_file.write_text(json.dumps(page))


def write_archive(target, directory, names):
    """The suffix of `target` selects the compression."""
    for database in (path for name in names for path in (directory / name).rglob("incumbent.db")):
        with closing(sqlite3.connect(database, isolation_level=None)) as connection:
            connection.execute("UPDATE meta SET boot = ?", (OTHER,))
            connection.execute("VACUUM")  # unused space still has the old values
    with tarfile.open(target, f"w:{target.suffix[1:]}") as archive:
        for name in names:
            archive.add(directory / name, name, filter=_without_owner)


def _without_owner(member):
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member
