"""A fence for Redis, which checks the token and writes in one script.

The highest accepted token is stored in a hash next to the data. With a hash tag, both are on the same node of
a Redis Cluster. The script compares tokens as 19-digit strings, because Lua's numbers lose precision above
``2**53``.

The fence is only as durable as the data. A failover to a lagging replica loses the latest writes together
with their tokens.
"""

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
from incumbent.net.redis_eviction import EVICTION_CHECK, EVICTION_FIX

REFUSED: Final = 0
DONE: Final = 1
FAILED: Final = 2
EVICTS: Final = 3
# An evicted fence would accept any token. It then looks new, so it is enough to check the policy when the token rises.
_REFUSE_EVICTION: Final = f"""{EVICTION_CHECK}\
if ARGV[1] > (redis.call('HGET', KEYS[1], 'token') or '') then
  local policy = policy_that_evicts_any_key()
  if policy then return {{{EVICTS}, policy}} end
end
"""
_WRONG: Final = ("ERR ", "WRONGTYPE ")
"""Beginnings of errors that a retry cannot fix. Other errors tell of the server's state: full memory, a full disk, too few replicas."""


class Check:
    """Builds fenced Redis commands for any client, such as `redis.asyncio` or a Redis Cluster client.

    Execute the arguments that `command` or `script` returns, and pass the reply to `read`. A client that
    retries after a lost response can write twice, so disable its retries or keep your writes idempotent.

    Args:
        name: The election's name.
        tag: The hash tag of all keys, without braces. Redis Cluster requires it.
        on_refused: A function to call for each rejected write.

    Raises:
        InvalidInput: An argument is invalid.
    """

    def __init__(self, name: str, *, tag: str | None = None, on_refused: OnRefused | None = None) -> None:
        if tag is not None and (not tag or "{" in tag or "}" in tag):
            raise InvalidInput(
                "tag", f"{tag!r} is not a hash tag", "pass the text between the braces in your keys"
            )
        self.name = name
        self.refusals = Refusals(name, on_refused)
        self.tag = tag
        prefix = "incumbent:fence:" if tag is None else f"{{{tag}}}:incumbent:fence:"
        self.key: Final = prefix + key_of(name)
        """The fence's key: a hash with `token`, `holder` and `refused`."""

    def command(self, token: int, holder: str = "", batch: Batch | None = None) -> Sequence[Value]:
        """Return the arguments of an EVAL that checks the token and executes the commands in `batch`.

        Raises:
            InvalidInput: The token or holder is invalid.
        """
        calls = batch or Batch(self.tag)
        keys = (self.key, *calls.keys)
        return (
            "EVAL",
            _REFUSE_EVICTION + script_for(None),
            len(keys),
            *keys,
            *self._who(token, holder),
            *calls.words,
        )

    def script(
        self, token: int, body: str, keys: Sequence[Value] = (), args: Sequence[Value] = (), holder: str = ""
    ) -> Sequence[Value]:
        """Return the arguments of an EVAL that checks the token and runs the Lua code in `body`.

        The code finds `keys` in KEYS and `args` in ARGV. Always pass data in `args`, because the server
        caches every distinct script.

        Raises:
            InvalidInput: The token, the holder or a key is invalid.
        """
        check_keys(self.tag, keys)
        script = _REFUSE_EVICTION + script_for(body)
        return ("EVAL", script, 1 + len(keys), self.key, *keys, *self._who(token, holder), *args)

    def read(self, reply: Any, token: int, holder: str = "") -> Any:
        """Return the result in a reply: a list for a batch, or the value that a script returned.

        Raises:
            StaleToken: The fence has seen a newer leader. Nothing was written.
            InvalidInput: The first command is invalid. Nothing was written.
            EngineUnavailable: The server is rejecting writes. Nothing was written.
            Unsupported: The server has a memory limit and an ``allkeys-*`` policy. Nothing was written.
            OutcomeUnknown: A later command failed, or a script failed or returned an error. Redis doesn't
                roll back the commands before it.
        """
        match int(reply[0]):
            case code if code == REFUSED:
                raise self.refusals.refuse(token, holder, HighestToken(int(reply[1]), _text(reply[2])))
            case code if code == EVICTS:
                raise Unsupported(
                    f"{self.name}: with {_text(reply[1])}, a full Redis can evict the fence, which then accepts "
                    f"any token; {EVICTION_FIX}"
                )
            case code if code == DONE:
                if isinstance(result := _result(reply), Exception):
                    raise OutcomeUnknown(
                        f"{self.name}: the script returned an error, and keeps any writes before it: {result}"
                    ) from result
                return result
            case _:
                done, problem = int(reply[1]), _text(reply[2])
                if done == 0 and not problem.startswith(_WRONG):
                    raise EngineUnavailable(f"{self.name}: Redis rejected the write: {problem}")
                if done == 0:
                    raise InvalidInput("command", f"failed: {problem}", "nothing was written")
                raise OutcomeUnknown(
                    f"{self.name}: a command failed, but those before it were applied: {problem}"
                )

    def _who(self, token: int, holder: str) -> tuple[str, str]:
        return str(check_token(token)).zfill(TOKEN_DIGITS), check_holder(holder)


class Fence:
    """Protects data in Redis from the former leaders of one election. Threads can share it.

    The fence collects a block's writes and executes them in one script when the block ends. It sends each
    script once, bypassing the client's retries.

    Args:
        client: A ``redis.Redis`` with a ``socket_timeout``.
        name: The election's name.
        tag: The hash tag of all keys, without braces.
        on_refused: A function to call for each rejected write.

    Raises:
        InvalidInput: An argument is invalid.
        Unsupported: The client has no connection pool. For Redis Cluster, use `Check` instead.
    """

    exclusive: bool = False

    def __init__(
        self, client: Any, name: str, *, tag: str | None = None, on_refused: OnRefused | None = None
    ) -> None:
        from redis.exceptions import DataError, NoScriptError, RedisError, ResponseError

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
            raise InvalidInput(
                "client", "has no timeout, so it could wait forever", "create it with socket_timeout=5"
            )
        # Before 5.3, redis-py wants the name of a command. Later versions warn about it.
        self._get_connection: Callable[[], Any] = self._pool.get_connection
        command = inspect.signature(self._get_connection).parameters.get("command_name")
        if command is not None and command.default is command.empty:
            self._get_connection = partial(self._pool.get_connection, "EVALSHA")
        self._no_script: type[Exception] = NoScriptError
        self._refused_by_server: type[Exception] = ResponseError
        self._not_encodable = (DataError, TypeError, UnicodeEncodeError)
        self._failed = (RedisError, OSError)

    @contextmanager
    def write(self, token: int, holder: str = "") -> Iterator[Batch]:
        """Collect commands, and execute them at the end of the block if `token` is accepted.

        For example::

            with fence.write(term.token) as batch:
                batch.call("SET", "{orders}:1", "paid")

        Afterwards, ``batch.results`` has the replies. Reads inside the block are not atomic with the writes:
        use `run` for that.

        Raises:
            StaleToken: The fence has seen a newer leader. Nothing was written.
            InvalidInput: An argument or the first command is invalid. Nothing was written.
            EngineUnavailable: Redis is unreachable or rejecting writes. Nothing was written.
            Unsupported: The server has a memory limit and an ``allkeys-*`` policy. Nothing was written.
            OutcomeUnknown: There was no response, or a later command failed after earlier ones took effect.
        """
        check_token(token)
        check_holder(holder)
        batch = Batch(self._check.tag)
        yield batch
        batch.results = self._execute(self._check.command(token, holder, batch), token, holder)

    def run(
        self, token: int, body: str, keys: Sequence[Value] = (), args: Sequence[Value] = (), holder: str = ""
    ) -> Any:
        """Atomically check the token and run the Lua code in `body`, and return its result.

        The code finds `keys` in KEYS and `args` in ARGV. Errors are the same as for `write`. If the code
        fails, or returns an error as from ``redis.error_reply``, this raises `OutcomeUnknown`, because Redis
        has no rollback.
        """
        return self._execute(self._check.script(token, body, keys, args, holder), token, holder)

    def prime(self, token: int, holder: str = "") -> None:
        """Raise the fence to `token` without writing. Errors are the same as for `write`."""
        with self.write(token, holder):
            pass

    def highest(self) -> int:
        """Return the highest accepted token, or 0 if there is none yet. Can raise `EngineUnavailable`."""
        return self._kept("token")

    def refused(self) -> int:
        """Return the number of rejected writes across all processes. Can raise `EngineUnavailable`."""
        return self._kept("refused")

    def _kept(self, field: str) -> int:
        try:
            return int(self._client.hget(self._check.key, field) or 0)
        except self._failed as error:
            raise EngineUnavailable(f"{self.name}: Redis is not available: {error}") from error

    def _execute(self, words: Sequence[Value], token: int, holder: str) -> Any:
        connection = self._reached(self._get_connection)
        try:
            reply = self._once(connection, words)
            if int(reply[0]) != REFUSED:
                return self._check.read(reply, token, holder)
        except EngineUnavailable as error:
            if "read only" in str(error):  # redis-py drops the code READONLY from some errors
                connection.disconnect()  # after a switchover, the address leads to the new primary
            raise
        finally:
            self._pool.release(connection)
        return self._check.read(reply, token, holder)  # calls `on_refused`, which may need the connection

    def _once(self, connection: Any, words: Sequence[Value]) -> Any:
        """Run the script by its digest, and send its text only if the server does not know it."""
        _, script, *rest = words
        digest = hashlib.sha1(str(script).encode(), usedforsecurity=False).hexdigest()
        try:
            return self._exchange(connection, ("EVALSHA", digest, *rest))
        except self._no_script:
            return self._exchange(connection, words)

    def _exchange(self, connection: Any, words: Sequence[Value]) -> Any:
        """Send one request. An error before sending means that nothing was done; after sending the outcome is unknown."""
        try:
            packed = connection.pack_command(*words)
        except self._not_encodable as error:
            raise InvalidInput(
                "command", f"has a value that Redis can't store: {error}", "pass text, bytes or a number"
            ) from error
        try:
            connection.send_packed_command(packed)
            return connection.read_response()
        except self._no_script:
            raise
        except self._refused_by_server as error:  # Redis refused the whole script before its first write
            if "compiling" in str(error):
                raise InvalidInput(
                    "body", f"is not valid Lua: {error}", "correct it; nothing was written"
                ) from error
            raise EngineUnavailable(f"{self.name}: Redis rejected the write: {error}") from error
        except self._failed as error:
            connection.disconnect()
            is_busy = getattr(error, "status_code", None) is not None  # too many clients, or loading its data
            if is_busy or "previous master is now a slave" in str(error):  # Sentinel's form of READONLY
                raise EngineUnavailable(f"{self.name}: Redis rejected the write: {error}") from error
            raise OutcomeUnknown(
                f"{self.name}: the write was sent, but no response arrived: {error}"
            ) from error
        except UnicodeDecodeError as error:
            connection.disconnect()
            raise OutcomeUnknown(
                f"{self.name}: the write was sent, but its response is not text; use a client without decode_responses"
            ) from error
        except BaseException:
            connection.disconnect()  # a late response must not be read as that of the next request
            raise

    def _reached(self, get_connection: Callable[[], Any]) -> Any:
        try:
            return get_connection()
        except self._failed as error:
            raise EngineUnavailable(f"{self.name}: Redis cannot be reached: {error}") from error


def _result(reply: Sequence[Any]) -> Any:
    """Return the result of a script that has run to its end."""
    if len(reply) == 1:
        return None
    if len(reply) == 2:
        return reply[1]
    _, results, large = reply
    return [int(result) if index in large else result for index, result in enumerate(results)]


def _text(value: Any) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
