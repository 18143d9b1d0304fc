"""`locked`: runs each call of a function under a lock."""

from __future__ import annotations

import asyncio
import inspect
import re
import threading
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from string import Formatter
from typing import Any, Final, Literal, NamedTuple, ParamSpec, Protocol, TypeAlias, TypeVar, overload

from incumbent.durations import Duration, seconds
from incumbent.errors import InvalidInput, LockTaken, Unsupported
from incumbent.leadership.blocking.blocking import Cluster as BlockingCluster
from incumbent.leadership.connect import Cluster
from incumbent.leadership.term import Term
from incumbent.recipes import blocking
from incumbent.recipes.lock import Lock

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[..., Any])

ClusterSource: TypeAlias = Cluster | BlockingCluster | Callable[..., Cluster | BlockingCluster]
Arguments: TypeAlias = Mapping[str, Any]
IF_TAKEN: Final = ("wait", "skip", "raise")
ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]+>")
"""As in the default text of objects, functions and methods."""


class SkippingDecorator(Protocol):
    """The decorated function returns None when it is skipped."""

    @overload
    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Callable[P, Coroutine[Any, Any, R | None]]: ...

    @overload
    def __call__(self, function: Callable[P, R], /) -> Callable[P, R | None]: ...


class LockedCall(NamedTuple):
    cluster: object
    name: str
    runner: object  # the task or thread
    term: Term


_calls: ContextVar[tuple[LockedCall, ...]] = ContextVar("incumbent_locked_calls", default=())


def held_term() -> Term:
    """Return the term of the innermost running `locked` function. ``held_term().token`` is its fencing token.

    This also works in tasks that the function creates.

    Raises:
        Unsupported: It was called outside a `locked` function.
    """
    calls = _calls.get()
    if not calls:
        raise Unsupported("held_term() works only inside a function that is decorated with @locked")
    return calls[-1].term


@overload
def locked(
    cluster: ClusterSource,
    name: str | Callable[..., str],
    *,
    if_taken: Literal["wait", "raise"] = "wait",
    timeout: Duration | None = None,
    holder: str | None = None,
    fenced: bool = False,
    history: bool = False,
) -> Callable[[F], F]: ...


@overload
def locked(
    cluster: ClusterSource,
    name: str | Callable[..., str],
    *,
    if_taken: Literal["skip"],
    timeout: Duration | None = None,
    holder: str | None = None,
    fenced: bool = False,
    history: bool = False,
) -> SkippingDecorator: ...


def locked(
    cluster: ClusterSource,
    name: str | Callable[..., str],
    *,
    if_taken: Literal["wait", "skip", "raise"] = "wait",
    timeout: Duration | None = None,
    holder: str | None = None,
    fenced: bool = False,
    history: bool = False,
) -> Callable[[Any], Any]:
    """Decorate a function so that each call holds a `Lock`.

    For example::

        @locked(cluster, "order-{order_id}")
        async def ship(order_id):
            await mark_shipped(order_id, fencing_token=held_term().token)

    `cluster` and `name` can also be functions, such as ``lambda self: self.cluster``. On each call, they
    receive the arguments that match their parameter names.

    Args:
        cluster: From `incumbent.connect` for an async function, and from `incumbent.blocking.connect` for any
            other.
        name: The lock's name, as a format string over the function's parameters.
        if_taken: What to do if the lock is taken: ``"wait"`` for it, ``"skip"`` the call and return None, or
            ``"raise"`` `LockTaken`. The last two raise `EngineUnavailable` during an outage.
        timeout: How long to wait before skipping or raising. The default is 0.
        holder: Passed to `Lock`.
        fenced: Passed to `Lock`.
        history: Passed to `Lock`.

    Raises:
        InvalidInput: An option is invalid, or the function is a generator.
    """
    if if_taken not in IF_TAKEN:
        raise InvalidInput("if_taken", f"is {if_taken!r}", f"use one of {', '.join(IF_TAKEN)}")
    if timeout is not None and if_taken == "wait":
        raise InvalidInput("timeout", "has no effect while waiting", 'add if_taken="skip" or "raise"')
    timeout_s = 0.0 if timeout is None else seconds("timeout", timeout, least=0)
    options: dict[str, Any] = {"holder": holder, "fenced": fenced, "history": history}

    def hold(lock: Lock | blocking.Lock) -> Any:
        return lock.hold() if if_taken == "wait" else lock.try_hold(timeout_s, raise_on_outage=True)

    def taken(lock: Lock | blocking.Lock) -> None:
        if if_taken == "raise":
            raise LockTaken(lock.name)

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        target = LockTarget(function, cluster, name, waits=if_taken == "wait")

        async def call_async(*args: Any, **kwargs: Any) -> Any:
            found = target.find(args, kwargs, asyncio.current_task())
            lock = Lock(found[0], found[1], **options)
            async with hold(lock) as term:
                if term is None:
                    return taken(lock)
                with _running(LockedCall(*found, term)):
                    return await function(*args, **kwargs)

        def call(*args: Any, **kwargs: Any) -> Any:
            found = target.find(args, kwargs, threading.current_thread())
            lock = blocking.Lock(found[0], found[1], **options)
            with hold(lock) as term:
                if term is None:
                    return taken(lock)
                with _running(LockedCall(*found, term)):
                    return _finished(function(*args, **kwargs))

        return wraps(function)(call_async if target.is_async else call)

    return decorate


class LockTarget:
    """Finds the cluster and the lock's name for each call. Rejects what it can when the function is decorated."""

    def __init__(self, function: object, cluster: object, name: object, *, waits: bool) -> None:
        function = _checked_function(function)
        self.is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        self._signature = inspect.signature(function)
        self._waits = waits
        self._cluster: Callable[[Arguments], Any] = lambda _: cluster
        if callable(cluster) and not hasattr(cluster, "__aenter__"):
            self._cluster = self._by_parameters("cluster", cluster)
        else:
            self._check_cluster(cluster)
        if isinstance(name, str):
            self._name = self._by_template(name)
        elif callable(name):
            self._name = self._by_parameters("name", name)
        else:
            raise InvalidInput("name", f"has type {type(name).__name__}", "pass a string or a function")

    def find(self, args: Sequence[Any], kwargs: Arguments, runner: object) -> tuple[Any, str, object]:
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        cluster, name = self._cluster(bound.arguments), self._name(bound.arguments)
        self._check_cluster(cluster)
        if not isinstance(name, str):
            raise InvalidInput("name", f"returned {type(name).__name__}", "return a string")
        if self._waits and any(call[:3] == (cluster, name, runner) for call in _calls.get()):
            raise InvalidInput(
                "name",
                f"{name!r} is held by the caller, which would wait forever",
                "lock only the outer function",
            )
        return cluster, name, runner

    def _check_cluster(self, cluster: object) -> None:
        if isinstance(cluster, Cluster if self.is_async else BlockingCluster):
            return
        fix = "a regular function needs the result of incumbent.blocking.connect()"
        if self.is_async:
            fix = "an async function needs the value of `async with incumbent.connect()`"
        kind = f"{type(cluster).__module__}.{type(cluster).__name__}"
        raise InvalidInput("cluster", f"has type {kind}", f"{fix}, or a function that returns it")

    def _by_template(self, template: str) -> Callable[[Arguments], Any]:
        try:
            fields = [field for _, field, _, _ in Formatter().parse(template) if field is not None]
        except ValueError as error:
            raise InvalidInput("name", str(error), "write a literal brace twice") from error
        self._check_known("name", [re.split(r"[.\[]", field)[0] for field in fields])
        return lambda arguments: NameFormatter().vformat(template, (), arguments)

    def _by_parameters(self, option: str, function: Callable[..., Any]) -> Callable[[Arguments], Any]:
        parameters = inspect.signature(function).parameters.values()
        known = self._signature.parameters
        wanted = [each for each in parameters if each.name in known or each.default is each.empty]
        if any(each.kind not in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY) for each in wanted):
            raise InvalidInput(option, "receives its arguments by name", "remove *args, **kwargs and /")
        self._check_known(option, [each.name for each in wanted])
        return lambda arguments: function(**{each.name: arguments[each.name] for each in wanted})

    def _check_known(self, option: str, names: Sequence[str]) -> None:
        known = self._signature.parameters
        for name in names:
            if name not in known:
                raise InvalidInput(
                    option,
                    f"uses {name!r}, which is not a parameter of the decorated function",
                    f"its parameters are: {', '.join(known) or 'none'}",
                )


class NameFormatter(Formatter):
    """Rejects values whose text differs between processes, because each process would take a different lock."""

    def convert_field(self, value: Any, conversion: str | None) -> Any:
        if isinstance(value, (set, frozenset)):
            raise InvalidInput("name", "would contain a set, which has no fixed order", "use a sorted list")
        return self._checked(value, super().convert_field(value, conversion)) if conversion else value

    def format_field(self, value: Any, format_spec: str) -> Any:
        return self._checked(value, super().format_field(value, format_spec))

    def _checked(self, value: object, text: str) -> str:
        if not isinstance(value, (str, bytes)) and ADDRESS.search(text):
            raise InvalidInput(
                "name",
                f"would contain a memory address, from a value of type {type(value).__name__}",
                "use an attribute, as in {order.id}",
            )
        return text


def _checked_function(function: object) -> Callable[..., Any]:
    if isinstance(function, (staticmethod, classmethod, property)):
        kind = type(function).__name__
        raise InvalidInput("function", f"is a {kind}", f"put @locked below @{kind}")
    if isinstance(function, type) or not callable(function):
        raise InvalidInput("function", f"is {function!r}", "decorate a function or a method")
    for each in (function, inspect.unwrap(function)):
        if inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each):
            raise InvalidInput(
                "function",
                "is a generator, which runs after the call has returned",
                "use Lock.hold() around the loop",
            )
    return function


def _finished(result: object) -> object:
    if inspect.iscoroutine(result):
        result.close()
        raise InvalidInput(
            "function",
            "returned a coroutine, which would run without the lock",
            "put @locked directly on the async function",
        )
    return result


@contextmanager
def _running(call: LockedCall) -> Iterator[None]:
    # Finished calls are dropped, or a chain of tasks that start each other would keep them all.
    outer = tuple(each for each in _calls.get() if each.runner is call.runner)
    token = _calls.set((*outer, call))
    try:
        yield
    finally:
        _calls.reset(token)
