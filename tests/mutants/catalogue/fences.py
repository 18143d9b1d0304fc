"""Faults of the fences: of what a resource refuses, keeps and counts."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

RULE: Final = "fencing/rule.py"
SQL: Final = "fencing/sql.py"
OF_MEMORY: Final = (suite("tests/fencing/test_memory.py", "tests/fencing/test_rule.py"),)
FILES: Final = "fencing/files.py"
FILE_LOCK: Final = "fencing/filelock.py"
FILE_STATE: Final = "fencing/filestate.py"
OF_FILES: Final = (suite("tests/fencing/test_files.py"),)
OF_HTTP: Final = (suite("tests/fencing/test_http.py"),)
OF_SERVERS: Final = (suite("tests/fencing/test_http_servers.py"),)
POSTGRES: Final = "fencing/postgres.py"
OF_POSTGRES: Final = (suite("tests/fencing/test_postgres.py"),)
OF_REDIS: Final = (suite("tests/fencing/test_redis.py"),)
OF_SQLITE: Final = (suite("tests/fencing/test_sqlite.py"),)

HOLDER: Final = "fencing/lock_holder.py"
CONNECTION: Final = "fencing/connection.py"
SQL_FENCE: Final = "fencing/sqlfence.py"
SQLITE: Final = "fencing/sqlite.py"
LIMITS: Final = "fencing/limits.py"
GUARD: Final = "fencing/sqlalchemy_guard.py"
OF_BODIES: Final = (suite("tests/fencing/test_http_bodies.py"),)


def leaving(driver):
    test = "test_a_late_write_is_rejected_or_reported_unless_the_guide_calls_it_unprotected"
    return (suite(f"tests/fencing/test_leaving.py::{test}[{driver}]"),)


def of_connections(test):
    return (suite(f"tests/fencing/test_connections.py::{test}"),)


def of_sqlalchemy(test):
    return (suite(f"tests/fencing/test_sqlalchemy.py::{test}"),)


def of_lost_writer(test):
    return (suite(f"tests/fencing/test_lost_writer.py::{test}"),)


FENCES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "the limit for a lost writer outlasts its PostgreSQL transaction",
        LIMITS,
        "'{ms}', true)",
        "'{ms}', false)",
        (
            suite(
                "tests/fencing/test_lost_writer.py::test_the_idle_limit_spares_a_long_statement_and_the_connections_later_transactions[postgresql]"
            ),
        ),
    ),
    Mutant(
        "the PostgreSQL fence reads its keepalive settings as the highest token",
        LIMITS,
        "cursor.fetchall()  #",
        "#",
        (
            suite(
                "tests/fencing/test_lost_writer.py::test_the_result_of_setting_the_limits_is_not_read_as_the_highest_token"
            ),
        ),
    ),
    Mutant(
        "a lost writer keeps the MySQL fence despite max_idle_s",
        LIMITS,
        'limits["wait_timeout"] = math.ceil(max_idle_s)',
        "pass",
        (
            suite(
                "tests/fencing/test_lost_writer.py::test_the_idle_limit_lets_the_successor_of_a_writer_lost_behind_a_proxy_write[mysql]"
            ),
        ),
    ),
    Mutant(
        "who holds a database is asked for by opening it once more",
        HOLDER,
        "        file = Path(path).stat()\n",
        "        file = Path(path).stat()\n        Path(path).read_bytes()\n",
        OF_SQLITE,
    ),
    Mutant(
        "a reader is taken for the writer that holds the database",
        HOLDER,
        "fcntl.F_RDLCK if shared else fcntl.F_WRLCK",
        "fcntl.F_WRLCK",
        OF_SQLITE,
    ),
    Mutant(
        "the fence lets everybody through",
        RULE,
        "            return token < self.token\n",
        "            return False\n",
        OF_MEMORY,
        promises=("P14", "P33", "P34"),
    ),
    Mutant(
        "two holders share a token",
        RULE,
        '        return "" not in (holder, self.holder) and holder != self.holder\n',
        "        return False\n",
        OF_MEMORY,
        promises=("P33",),
    ),
    Mutant(
        "tokens are compared as doubles",
        RULE,
        "            return token < self.token\n",
        "            return float(token) < float(self.token)\n",
        OF_MEMORY,
        promises=("P35",),
    ),
    Mutant(
        "a token above the largest is taken from a text",
        RULE,
        "if not _TOKEN_TEXT.fullmatch(text) or int(text) > TOKEN_MAX:",
        "if not _TOKEN_TEXT.fullmatch(text):",
        OF_MEMORY,
        promises=("P35",),
    ),
    Mutant(
        "long names share a fence",
        RULE,
        "    return _DIGEST + hashlib.sha256(encoded).hexdigest()\n",
        "    return name[:KEY_BYTES_MAX]\n",
        OF_MEMORY,
        promises=("P5",),
    ),
    Mutant(
        "a lower token lowers the fence of a database",
        SQL,
        'f"token = case when {higher} then excluded.token else f.token end, "',
        'f"token = excluded.token, "',
        OF_SQLITE,
        promises=("P33", "P34"),
    ),
    Mutant(
        "a database counts no refusals",
        SQL,
        "compatible}) then 0 else 1 end",
        "compatible}) then 0 else 0 end",
        OF_SQLITE,
    ),
    Mutant(
        "the data of a file is not synced before it is put in place",
        FILES,
        "            sync(self._fd)\n",
        "            pass\n",
        OF_FILES,
    ),
    Mutant(
        "the fence of a file is not synced before the data is put in place",
        FILE_STATE,
        '.encode() + b"\\n")',
        '.encode() + b"\\n", durable=False)',
        OF_FILES,
        promises=("P33",),
    ),
    Mutant(
        "a fence that cannot be read is taken for none",
        FILE_STATE,
        "        raise StorageCorrupt(\n",
        "        return {}\n        raise StorageCorrupt(\n",
        OF_FILES,
        promises=("P33",),
    ),
    Mutant(
        "writers of a file share its lock",
        "system/open_files.py",
        "fcntl.LOCK_EX | fcntl.LOCK_NB",
        "fcntl.LOCK_SH | fcntl.LOCK_NB",
        OF_FILES,
        promises=("P33",),
    ),
    Mutant(
        "a deleted lock is not noticed",
        FILE_LOCK,
        "        if not self._is_in_place():\n",
        "        if False:\n",
        OF_FILES,
        promises=("P33",),
    ),
    Mutant(
        "a forked child keeps the lock that it inherits",
        FILE_LOCK,
        "        if self._fd >= 0:\n            self._close()\n",
        "",
        OF_FILES,
        promises=("P50",),
    ),
    Mutant(
        "an exclusive ASGI handler begins before the fence is raised",
        "fencing/asgi.py",
        "            self._fence.prime(admitted.token, admitted.holder)  # durable",
        "            pass  # durable",
        OF_HTTP,
        promises=("P33",),
    ),
    Mutant(
        "an exclusive WSGI handler runs outside the fence",
        "fencing/wsgi.py",
        "                    held.enter_context(self._fence.write(admitted.token, admitted.holder))\n",
        "                    pass\n",
        OF_HTTP,
        promises=("P33",),
    ),
    Mutant(
        "a fence without a lock is taken for an exclusive one",
        "fencing/http.py",
        "        if exclusive and not fence.exclusive:",
        "        if False:",
        OF_HTTP,
    ),
    Mutant(
        "of two tokens in one request the first one counts",
        "fencing/http.py",
        "    if len(lines) > 1:",
        "    if False:",
        OF_SERVERS,
        promises=("P35",),
    ),
    Mutant(
        "a transaction that failed passes for committed",
        POSTGRES,
        "            current_id = self._current_id()\n",
        "            current_id = self._transaction_id\n",
        OF_POSTGRES,
    ),
    Mutant(
        "a fence closes a connection that was given to it",
        CONNECTION,
        "        if self.connect is None or self.current is None:\n",
        "        if self.current is None:\n",
        OF_POSTGRES,
    ),
    Mutant(
        "a commit without an answer passes for one that was not done",
        POSTGRES,
        'raise OutcomeUnknown(\n                f"{self.name}: the commit was sent',
        'raise EngineUnavailable(\n                f"{self.name}: the commit was sent',
        OF_POSTGRES,
    ),
    Mutant(
        "Redis compares tokens as Lua's numbers",
        "fencing/redisscript.py",
        "if token < highest or (token == highest and",
        "if tonumber(token) < tonumber(highest) or (token == highest and",
        OF_REDIS,
        promises=("P35",),
    ),
    Mutant(
        "a write to Redis that failed on its way passes for one that was not done",
        "fencing/redis.py",
        "                if done == 0:",
        "                if True:",
        OF_REDIS,
    ),
    Mutant(
        "a request to Redis without an answer passes for one that was not done",
        "fencing/redis.py",
        'raise OutcomeUnknown(\n                f"{self.name}: the write was sent, but no',
        'raise EngineUnavailable(\n                f"{self.name}: the write was sent, but no',
        OF_REDIS,
    ),
    Mutant(
        "a PostgreSQL block continues in another transaction unnoticed",
        POSTGRES,
        "if current_id != self._transaction_id:",
        "if False:",
        leaving("psycopg"),
        promises=("P33",),
    ),
    Mutant(
        "an SQLite block continues in another transaction unnoticed",
        SQLITE,
        'self._connection.execute("release incumbent_fence")',
        'self._end("commit")',
        leaving("sqlite3"),
        promises=("P33",),
    ),
    Mutant(
        "a MySQL block continues in another transaction unnoticed",
        "fencing/mysql.py",
        'self._execute("release savepoint incumbent_fence")',
        "pass",
        leaving("pymysql"),
        promises=("P33",),
    ),
    Mutant(
        "a block that committed and closed its PostgreSQL connection is told that nothing was written",
        POSTGRES,
        "if was_closed(self._connection):",
        "if False:",
        leaving("psycopg"),
    ),
    Mutant(
        "a block that closed its MySQL connection is told that nothing was written",
        "fencing/mysql.py",
        "if was_closed(self._connection):",
        "if False:",
        leaving("pymysql"),
    ),
    Mutant(
        "a block that committed and lost its connection is told that nothing was written",
        POSTGRES,
        "if is_in_transaction(unwrapped(self._connection)) is False:",
        "if False:",
        OF_POSTGRES,
    ),
    Mutant(
        "a block that committed and ignored an error is told that nothing was written",
        POSTGRES,
        'if self._outcome() == "committed":',
        "if False:",
        OF_POSTGRES,
    ),
    Mutant(
        "any error of a PostgreSQL commit passes for a rollback",
        POSTGRES,
        'self._outcome() == "aborted"',
        "True",
        OF_POSTGRES,
    ),
    Mutant(
        "a pipelined commit is not awaited",
        POSTGRES,
        "elif is_pipelined(self._connection):",
        "elif False:",
        OF_POSTGRES,
    ),
    Mutant(
        "a fence commits the writes of a wrapped connection's open transaction",
        POSTGRES,
        " and self._current_id() is not None",
        " and False",
        of_connections("test_a_wrapped_connections_transaction_is_only_continued_if_it_has_not_written"),
        promises=("P33",),
    ),
    Mutant(
        "a check outside a transaction is silent",
        SQL,
        "if not _has_transaction(cursor):",
        "if False:",
        leaving("sqlite3"),
        promises=("P33",),
    ),
    Mutant(
        "a fence's check outside a transaction is silent",
        POSTGRES,
        "self._statements.verify(cursor, token, holder)",
        "self._statements.read(self._statements.ask(cursor, token, holder), token, holder)",
        OF_POSTGRES,
    ),
    Mutant(
        "fences on one connection do not take turns",
        CONNECTION,
        "self._turns.setdefault(id(connection), ConnectionTurn(connection))",
        "ConnectionTurn(connection)",
        of_connections("test_fences_on_one_connection_take_turns_and_lose_no_write"),
    ),
    Mutant(
        "a fence waits for the block that it is nested in",
        CONNECTION,
        "if user is not None and user[0] == thread:",
        "if False:",
        of_connections("test_a_fence_inside_another_ones_block_is_rejected_and_leaves_its_transaction"),
    ),
    Mutant(
        "a forked child writes on its parent's connection",
        CONNECTION,
        "            self.current = None\n            self.fence_turn",
        "            self.fence_turn",
        of_connections("test_a_forked_child_opens_its_own_connection_and_leaves_its_parents"),
    ),
    Mutant(
        "a fork without Python's hooks is not noticed",
        CONNECTION,
        "            if os.getpid() != self.pid:\n",
        "            if False:\n",
        of_connections("test_a_child_that_was_forked_without_pythons_hooks_opens_its_own_connection"),
    ),
    Mutant(
        "a function returns the parent's connection to a child",
        CONNECTION,
        "if id(connection) in _known.inherited:",
        "if False:",
        of_connections("test_a_child_is_not_given_its_parents_connection"),
    ),
    Mutant(
        "a child finalizes its parent's connection",
        CONNECTION,
        "        ctypes.pythonapi.Py_IncRef(ctypes.py_object(connection))\n",
        "",
        of_connections("test_a_child_that_exits_normally_inside_a_block_leaves_its_parents_transaction"),
    ),
    Mutant(
        "a child commits its parent's block",
        SQL_FENCE,
        "                if has_forked:\n",
        "                if False:\n",
        OF_SQLITE,
    ),
    Mutant(
        "a fence stays on a read-only server",
        SQL_FENCE,
        "and self._is_read_only(error.__cause__):",
        "and False:",
        of_connections("test_a_fence_leaves_a_read_only_postgresql_in_its_next_call"),
    ),
    Mutant(
        "an SQLite write does not lock attached databases",
        SQLITE,
        'cursor.execute("begin immediate")',
        'cursor.execute("begin")',
        OF_SQLITE,
    ),
    Mutant(
        "a large result of a Redis batch is rounded",
        "fencing/redisscript.py",
        "math.abs(result) >= 2^53",
        "false",
        OF_REDIS,
    ),
    Mutant(
        "any failed Redis script passes for one that wrote nothing",
        "fencing/redisscript.py",
        "return {2, 1, problem}",
        "return {2, 0, problem}",
        OF_REDIS,
    ),
    Mutant(
        "a FastAPI handler's stale token is a server error",
        "fencing/asgi.py",
        "error = sys.exception()",
        "error = None",
        OF_HTTP,
    ),
    Mutant(
        "an SQLite fence keeps its connection open for a fork",
        SQLITE,
        "_keeps_connection = False",
        "_keeps_connection = True",
        of_connections("test_a_worker_is_fenced_on_sqlite_after_its_parent_has_closed_the_fence"),
    ),
    Mutant(
        "a child writes to SQLite through a deleted log",
        SQLITE,
        "reject_deleted_index(self._path)",
        "pass",
        of_connections("test_a_child_is_rejected_if_sqlite_would_use_its_parents_deleted_log"),
    ),
    Mutant(
        "a child takes its parent's connection from a pool",
        SQL_FENCE,
        "        self._source.check_pool()\n",
        "",
        of_connections("test_a_child_only_uses_a_sqlalchemy_pool_after_disposing_of_its_parents"),
    ),
    Mutant(
        "reading a fence undoes the connection's search path",
        "fencing/server.py",
        "self._commit()  # a rollback",
        "self._roll_back()  # a rollback",
        of_connections("test_reading_the_fence_keeps_the_settings_of_a_wrapped_connection"),
    ),
    Mutant(
        "the ASGI middleware is not exclusive by default",
        "fencing/asgi.py",
        "exclusive: bool = True",
        "exclusive: bool = False",
        OF_HTTP,
        promises=("P33",),
    ),
    Mutant(
        "the WSGI middleware is not exclusive by default",
        "fencing/wsgi.py",
        "exclusive: bool = True",
        "exclusive: bool = False",
        OF_HTTP,
        promises=("P33",),
    ),
    Mutant(
        "an ASGI request is checked before its body has arrived",
        "fencing/asgi.py",
        "replay = await receive_body(receive, body)",
        "replay = receive",
        OF_BODIES,
        promises=("P33",),
    ),
    Mutant(
        "a WSGI request is checked before its body has arrived",
        "fencing/wsgi.py",
        "problem = receive_body(environ, body)",
        "problem = None",
        OF_BODIES,
        promises=("P33",),
    ),
    Mutant(
        "half of a WSGI request is handled",
        "fencing/wsgi_bodies.py",
        "if length is not None and body.size < length:",
        "if False:",
        OF_BODIES,
    ),
    Mutant(
        "a decompressed WSGI request is cut at its original length",
        "fencing/wsgi_bodies.py",
        "None if is_terminated else length",
        "length",
        OF_BODIES,
    ),
    Mutant(
        "a body has no limit",
        "fencing/spool.py",
        "        self.expect(len(data))\n",
        "",
        (
            suite(
                "tests/fencing/test_http_bodies.py::test_a_body_above_the_limit_is_rejected_before_the_check"
            ),
        ),
    ),
    Mutant(
        "an ASGI response is sent under the lock",
        "fencing/asgi.py",
        "response.receive, response.send)",
        "response.receive, send)",
        OF_BODIES,
    ),
    Mutant(
        "a WSGI request that lost its lock succeeds",
        "fencing/wsgi.py",
        "raise self._door.lock_lost(error) from error",
        "pass",
        OF_HTTP,
        promises=("P33",),
    ),
    Mutant(
        "an ASGI request that lost its lock is told that nothing was done",
        "fencing/asgi.py",
        "if ran:",
        "if False:",
        OF_HTTP,
        promises=("P33",),
    ),
    Mutant(
        "a slow HTTP handler loses its lock to the idle limit",
        "fencing/server.py",
        "unlimited._max_idle_s = None",
        "pass",
        of_lost_writer("test_a_slow_http_handler_keeps_the_lock_beyond_the_idle_limit[postgresql]"),
        promises=("P33",),
    ),
    Mutant(
        "a handler waits for the row that its own request has locked",
        "fencing/held_row.py",
        "if name in _names.get(()):",
        "if False:",
        OF_HTTP,
    ),
    Mutant(
        "a paused writer keeps the fence by default",
        LIMITS,
        "MAX_IDLE_S: Final = 20.0",
        "MAX_IDLE_S: Final = None",
        of_lost_writer("test_a_write_has_an_idle_limit_by_default[postgresql]"),
    ),
    Mutant(
        "Check sets no idle limit",
        SQL,
        "if self._is_on_postgres(cursor):",
        "if False:",
        of_lost_writer("test_a_check_on_postgresql_has_an_idle_limit_by_default"),
    ),
    Mutant(
        "an unknown driver is assumed to be in a transaction",
        SQL,
        "            raise\n        return False\n",
        "            raise\n        return True\n",
        (suite("tests/fencing/test_postgres.py::test_a_check_outside_a_transaction_is_rejected"),),
        promises=("P33",),
    ),
    Mutant(
        "an async check outside a transaction is silent",
        SQL,
        "if not is_in_transaction(connection):",
        "if False:",
        leaving("asyncpg"),
        promises=("P33",),
    ),
    Mutant(
        "a MySQL check accepts an old snapshot",
        "fencing/mysql.py",
        "if not is_current:",
        "if False:",
        (
            suite(
                "tests/fencing/test_mysql.py::test_a_check_is_rejected_if_its_snapshot_lacks_a_fenced_write"
            ),
        ),
        promises=("P33",),
    ),
    Mutant(
        "SQLAlchemy's later transactions are only checked at their commit",
        GUARD,
        "if connection.in_transaction():",
        "if False:",
        of_sqlalchemy(
            "test_each_later_transaction_is_checked_even_if_the_block_ignores_the_error[sqlite-connection-commit]"
        ),
        promises=("P33",),
    ),
    Mutant(
        "a session's later transactions are not checked",
        "fencing/sqlalchemy.py",
        '"after_begin", on_begin)',
        '"after_begin", on_begin, once=True)',
        of_sqlalchemy("test_a_sessions_pending_objects_are_checked[sqlite]"),
        promises=("P33",),
    ),
    Mutant(
        "an SQLAlchemy block continues in another transaction unnoticed",
        GUARD,
        "            self._confirm_transaction()\n",
        "",
        of_sqlalchemy("test_a_statement_that_ends_the_transaction_is_reported[sqlite-connection]"),
        promises=("P33",),
    ),
    Mutant(
        "a rejected SQLAlchemy commit leaves its writes to the pool's next user",
        GUARD,
        "self._roll_back(connection)  # after",
        "pass  # after",
        of_sqlalchemy("test_a_statement_that_ends_the_transaction_is_reported[sqlite-connection]"),
        promises=("P33",),
    ),
    Mutant(
        "an SQLAlchemy commit without a response passes for a rejected one",
        GUARD,
        "if self._dialect.rejects_commit(error):",
        "if True:",
        of_sqlalchemy("test_a_commit_without_a_response_is_an_unknown_outcome[sqlite-connection]"),
    ),
    Mutant(
        "MySQL's idle limit stays in SQLAlchemy's pool",
        GUARD,
        "cursor.execute(restore)",
        "pass",
        of_sqlalchemy(
            "test_the_limits_apply_to_each_transaction_and_not_to_the_pools_next_user[connection-stale-mysql]"
        ),
    ),
    Mutant(
        "MySQL's idle limit ends before SQLAlchemy's commit",
        GUARD,
        "            self._confirm_transaction()\n            self._send_commit()\n",
        "            self._confirm_transaction()\n",
        of_sqlalchemy("test_mysqls_idle_limit_lasts_until_the_commit[connection-mysql]"),
    ),
)
