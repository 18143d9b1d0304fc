"""A fence for Redis: refuses writes of a former leader. One script checks the token and writes.

The highest accepted token is in a hash beside the data. With a hash tag both are on the same node of a Redis cluster. The script compares
tokens as texts of 19 digits, because Lua's numbers are doubles and lose digits above 2**53 (P35).

The fence is as durable as the data in that Redis. A failover to a replica that lacks the last writes loses these writes together with
their tokens. See docs/fencing.md.
"""

from __future__ import annotations

import hashlib
import inspect
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, Unsupported
from incumbent.fencing.redisscript import Batch, Value, check_keys, script_for
from incumbent.fencing.refusals import OnRefused, Refusals
from incumbent.fencing.rule import TOKEN_DIGITS, HighestToken, check_holder, check_token, key_of

REFUSED: Final = 0
DONE: Final = 1
FAILED: Final = 2
_WRONG: Final = ("ERR ", "WRONGTYPE ")
"""Beginnings of errors that a retry cannot fix. Other errors tell of the server's state: full memory, a full disk, too few replicas."""


class Check:
    """The check of one election's fence without a connection: for redis.asyncio, the client of a Redis cluster, or any other.

    Execute the words that `command` or `script` returns, and give the reply to `read`. A client that repeats a command after a lost
    answer may write twice: turn its retries off, or write only what may be written twice.

    `tag` is the hash tag of all keys, without braces; a Redis cluster needs it. Raises InvalidInput.
    """

    def __init__(self, name: str, *, tag: str | None = None, on_refused: OnRefused | None = None) -> None:
        if tag is not None and (not tag or "{" in tag or "}" in tag):
            raise InvalidInput(
                "tag", f"{tag!r} is not a hash tag", "give the text between the braces of your keys"
            )
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self.tag = tag
        prefix = "incumbent:fence:" if tag is None else f"{{{tag}}}:incumbent:fence:"
        self.key: Final = prefix + key_of(name)
        """The fence's key: a hash with `token`, `holder` and `refused`."""

    def command(self, token: int, holder: str = "", batch: Batch | None = None) -> Sequence[Value]:
        """The words of an EVAL that checks the token and executes the commands of `batch`. Raises InvalidInput."""
        calls = batch or Batch(self.tag)
        keys = (self.key, *calls.keys)
        return ("EVAL", script_for(None), len(keys), *keys, *self._who(token, holder), *calls.words)

    def script(
        self, token: int, body: str, keys: Sequence[Value] = (), args: Sequence[Value] = (), holder: str = ""
    ) -> Sequence[Value]:
        """The words of an EVAL that checks the token and runs `body`: Lua code with `keys` in KEYS and `args` in ARGV.

        Give data as `args`, never in the text: the server keeps every different text. Raises InvalidInput.
        """
        check_keys(self.tag, keys)
        return (
            "EVAL", script_for(body), 1 + len(keys), self.key, *keys, *self._who(token, holder), *args
        )  # fmt: skip

    def read(self, reply: Any, token: int, holder: str = "") -> Any:
        """The write's result: a list for a batch, the body's value for a script.

        Raises StaleToken, InvalidInput (the first command is wrong) or EngineUnavailable (the server refuses writes now): nothing was
        written. OutcomeUnknown: a later command or a script failed. The commands before the error stay done: Redis has no rollback.
        """
        match int(reply[0]):
            case code if code == REFUSED:
                raise self.refusals.refuse(token, holder, HighestToken(int(reply[1]), _text(reply[2])))
            case code if code == DONE:
                return reply[1] if len(reply) > 1 else None
            case _:
                done, problem = int(reply[1]), _text(reply[2])
                if done == 0 and not problem.startswith(_WRONG):
                    raise EngineUnavailable(f"{self.name}: Redis refused the write: {problem}")
                if done == 0:
                    raise InvalidInput("command", f"failed: {problem}", "nothing was written")
                raise OutcomeUnknown(
                    f"{self.name}: a command failed, and those before it are done: {problem}"
                )

    def _who(self, token: int, holder: str) -> tuple[str, str]:
        return str(check_token(token)).zfill(TOKEN_DIGITS), check_holder(holder)


class Fence:
    """The fence of one election in one Redis; `client` is a ``redis.Redis`` with a ``socket_timeout``. Threads may share it.

    The fence collects a block's writes and executes them at the block's end by one script. It sends each script once, without the
    client's retries.

    Raises InvalidInput; Unsupported for a client without a connection pool, such as that of a Redis cluster: use `Check` there.
    """

    exclusive: Final = False

    def __init__(
        self, client: Any, name: str, *, tag: str | None = None, on_refused: OnRefused | None = None
    ) -> None:
        from redis.exceptions import NoScriptError, RedisError, ResponseError

        self._check = Check(name, tag=tag, on_refused=on_refused)
        self.name = name
        self.refusals = self._check.refusals
        self._client = client
        self._pool: Any = getattr(client, "connection_pool", None)
        if self._pool is None:
            raise Unsupported(
                f"{name}: {type(client).__name__} has no connection pool; execute Check.command with it"
            )
        if not self._pool.connection_kwargs.get("socket_timeout"):
            raise InvalidInput("client", "waits for an answer without end", "make it with socket_timeout=5")
        # Before 5.3, redis-py wants the name of a command. Later versions warn about it.
        self._get_connection: Callable[[], Any] = self._pool.get_connection
        command = inspect.signature(self._get_connection).parameters.get("command_name")
        if command is not None and command.default is command.empty:
            self._get_connection = partial(self._pool.get_connection, "EVALSHA")
        self._no_script: type[Exception] = NoScriptError
        self._refused_by_server: type[Exception] = ResponseError
        self._failed = (RedisError, OSError)

    @contextmanager
    def write(self, token: int, holder: str = "") -> Iterator[Batch]:
        """``with fence.write(term.token) as batch: batch.call("SET", "{orders}:1", "paid")`` All commands are done under `token`, or none.

        Reads in the block are not part of that step; `run` reads and writes in one step. After the block `batch.results` has the replies.

        Raises StaleToken, InvalidInput, EngineUnavailable: nothing was written. OutcomeUnknown: no answer came, or a command after the
        first one failed, and those before it are done.
        """
        check_token(token)
        check_holder(holder)
        batch = Batch(self._check.tag)
        yield batch
        words = self._check.command(token, holder, batch)
        batch.results = self._check.read(self._once(words), token, holder)

    def run(
        self, token: int, body: str, keys: Sequence[Value] = (), args: Sequence[Value] = (), holder: str = ""
    ) -> Any:
        """Check the token and run `body` in one step: Lua code with `keys` in KEYS and `args` in ARGV. Returns what `body` returns.

        Raises as `write` does; OutcomeUnknown when the body fails: Redis has no rollback.
        """
        words = self._check.script(token, body, keys, args, holder)
        return self._check.read(self._once(words), token, holder)

    def prime(self, token: int, holder: str = "") -> None:
        """Raise the fence without a write. Raises as `write` does."""
        with self.write(token, holder):
            pass

    def highest(self) -> int:
        """The highest accepted token; 0 before the first one. Raises EngineUnavailable."""
        return self._kept("token")

    def refused(self) -> int:
        """How many writes the fence refused, in all processes. Raises EngineUnavailable."""
        return self._kept("refused")

    def _kept(self, field: str) -> int:
        try:
            return int(self._client.hget(self._check.key, field) or 0)
        except self._failed as error:
            raise EngineUnavailable(f"{self.name}: Redis is not available: {error}") from error

    def _once(self, words: Sequence[Value]) -> Any:
        """Run the script by its digest, and send its text only if the server does not know it."""
        _, script, *rest = words
        digest = hashlib.sha1(str(script).encode(), usedforsecurity=False).hexdigest()
        try:
            return self._exchange(("EVALSHA", digest, *rest))
        except self._no_script:
            return self._exchange(words)

    def _exchange(self, words: Sequence[Value]) -> Any:
        """Send one request on one connection. An error before sending means that nothing was done; after sending the outcome is unknown."""
        connection = self._reached(self._get_connection)
        try:
            connection.send_packed_command(connection.pack_command(*words))
            return connection.read_response()
        except self._no_script:
            raise
        except self._refused_by_server as error:  # Redis refused the whole script before its first write
            if "compiling" in str(error):
                raise InvalidInput(
                    "body", f"is not valid Lua: {error}", "correct it; nothing was written"
                ) from error
            raise EngineUnavailable(f"{self.name}: Redis refused the write: {error}") from error
        except self._failed as error:
            connection.disconnect()
            if (
                getattr(error, "status_code", None) is not None
            ):  # the server answered: it has too many clients, or is loading its data
                raise EngineUnavailable(f"{self.name}: Redis refused the write: {error}") from error
            raise OutcomeUnknown(f"{self.name}: sent, and no answer came: {error}") from error
        except BaseException:
            connection.disconnect()  # a late answer must not be read as that of the next request
            raise
        finally:
            self._pool.release(connection)

    def _reached(self, get_connection: Callable[[], Any]) -> Any:
        try:
            return get_connection()
        except self._failed as error:
            raise EngineUnavailable(f"{self.name}: Redis cannot be reached: {error}") from error


def _text(value: Any) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
