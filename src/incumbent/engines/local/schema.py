"""The tables of the database. Times are nanoseconds of BOOTTIME, valid only in the boot that `meta` names.

`SCHEMA` is format 1. `ADDITIONS` has these tables and their triggers, which earlier releases ignore:

    skippable, unmark               since 0.6.0    the marks of waiters
    session_clock, forget_clock     since 0.7.0    each session's time namespace
    session_lock, forget_lock       since 0.7.0    the file that a session's process locks
    grace                           since 0.7.0    the sessions that got more time after an outage

`directory` lists the files next to the database.
"""

from typing import Final

APPLICATION_ID: Final = 0x696E6362  # "incb": identifies our databases by the file's header
FORMAT: Final = 1

SCHEMA: Final = """
CREATE TABLE meta (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    uuid BLOB NOT NULL,
    revision INTEGER NOT NULL,         -- rises with every change; never falls
    forgotten INTEGER NOT NULL,        -- a group without a row in `changed` last changed at or before this
    boot TEXT NOT NULL,
    time_namespace TEXT NOT NULL       -- BOOTTIME has an offset of its own in each
);
CREATE TABLE note (revision INTEGER NOT NULL, text TEXT NOT NULL);
CREATE TABLE session (
    secret BLOB PRIMARY KEY,
    request_id TEXT NOT NULL UNIQUE,
    ttl_ns INTEGER NOT NULL,
    release_delay_ns INTEGER NOT NULL,
    ends_ns INTEGER NOT NULL,          -- the last renewal + ttl + release delay; after proof of death: proof + delay
    dead INTEGER NOT NULL DEFAULT 0,   -- 1 = its process is proven dead, and ends_ns stands
    pid INTEGER NOT NULL,
    start_ticks INTEGER NOT NULL,
    pid_namespace TEXT NOT NULL
) WITHOUT ROWID;
CREATE INDEX session_ends ON session (ends_ns);
CREATE TABLE member (
    group_name TEXT NOT NULL,
    revision INTEGER NOT NULL,
    secret BLOB NOT NULL REFERENCES session,
    value BLOB NOT NULL,
    PRIMARY KEY (group_name, revision)
) WITHOUT ROWID;
CREATE UNIQUE INDEX member_session ON member (secret, group_name);
CREATE TABLE changed (group_name TEXT PRIMARY KEY, revision INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE cell (
    group_name TEXT NOT NULL,
    name TEXT NOT NULL,
    value BLOB,                        -- NULL = deleted; the row stays, for its version
    version INTEGER NOT NULL,
    PRIMARY KEY (group_name, name)
);
"""
ADDITIONS: Final = (
    # The join revisions of waiters that have had no successful claim.
    "CREATE TABLE IF NOT EXISTS skippable (revision INTEGER PRIMARY KEY)",
    """CREATE TRIGGER IF NOT EXISTS unmark AFTER DELETE ON member
    BEGIN DELETE FROM skippable WHERE revision = old.revision; END""",
    # See clocks.py. A session without a row belongs to the namespace in `meta`.
    """CREATE TABLE IF NOT EXISTS session_clock (
        secret BLOB PRIMARY KEY, namespace TEXT NOT NULL, offset_ns INTEGER NOT NULL
    ) WITHOUT ROWID""",
    """CREATE TRIGGER IF NOT EXISTS forget_clock AFTER DELETE ON session
    BEGIN
        DELETE FROM session_clock WHERE secret = old.secret;
        UPDATE meta SET time_namespace = (SELECT namespace FROM session_clock LIMIT 1)
        WHERE EXISTS (SELECT 1 FROM session_clock) AND NOT EXISTS (
            SELECT 1 FROM session LEFT JOIN session_clock USING (secret)
            WHERE namespace IS NULL OR namespace = meta.time_namespace
        );
    END""",
    # See outages.py. A row is void once its session has another `ends_ns`.
    "CREATE TABLE IF NOT EXISTS grace (secret BLOB PRIMARY KEY, ends_ns INTEGER NOT NULL) WITHOUT ROWID",
    # See lock_files.py. The numbers are text, because they can exceed SQLite's integers.
    """CREATE TABLE IF NOT EXISTS session_lock (
        secret BLOB PRIMARY KEY, file TEXT NOT NULL, device TEXT NOT NULL, inode TEXT NOT NULL
    ) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS session_lock_file ON session_lock (file)",
    """CREATE TRIGGER IF NOT EXISTS forget_lock AFTER DELETE ON session
    BEGIN DELETE FROM session_lock WHERE secret = old.secret; END""",
)
"""Applied at every opening. Earlier releases ignore the tables, and the triggers clean up after their removals too."""
