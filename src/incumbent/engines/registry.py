"""Finds the engine for a URL, and the ender for a scheme.

An engine is a package with ``async def connect(url: str) -> Engine`` and a module ``ender`` with
``def make_ender() -> Ender``. The built-in engines are listed here. Other packages register their ``connect`` in the entry-point
group ``incumbent.engines``, under the name of their scheme. An engine is imported when it is first used.

Built-in engines split `connect` into ``read_settings(url)``, ``check_driver(settings)`` if they need one, and
``open_engine(settings)``. So `resolve` can validate a URL at start-up, and the result is used from then on.
Those in `WITH_PASSWORDS` also accept ``read_settings(url, password_function)``: see `password`.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass, replace
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import Any, Final, cast
from urllib.parse import urlencode
lazy import importlib.metadata

from incumbent.engines.api import Ender, Engine, Guarantees
from incumbent.engines.required import adapt_engine, adapt_settings
from incumbent.engines.socket_url import SOCKET_FORM
from incumbent.engines.url import EngineUrl, in_own_scheme, read_url, scheme_of, without_line_ending
from incumbent.errors import EngineError, InvalidInput, Unsupported
from incumbent.ids import TOKEN_INCARNATION_MAX, split_token
from incumbent.system.requirements import require_bundled
lazy from incumbent.engines.examination import Examination
lazy from incumbent.engines.password import FunctionUrl, PasswordFunction, replace_password

ENTRY_POINT_GROUP: Final = "incumbent.engines"
BUILT_IN: Final = {
    "cluster": "incumbent.engines.cluster",
    "etcd": "incumbent.engines.etcd",
    "kubernetes": "incumbent.engines.kubernetes",
    "local": "incumbent.engines.local",
    "mysql": "incumbent.engines.mysql",
    "zookeeper": "incumbent.engines.zookeeper",
    "postgresql": "incumbent.engines.postgres",
    "redis": "incumbent.engines.redis",
}
WITH_PASSWORDS: Final = ("etcd", "mysql", "postgresql", "redis", "zookeeper")
_SCHEME_HINTS: Final = {
    "http": "for etcd, use etcd://host:2379,host:2379",
    "https": "for etcd, use etcd://host:2379,host:2379?tls=1",
    **dict.fromkeys(("etcd3", "etcd3+http"), "use etcd://host:2379,host:2379"),
    "etcd3+https": "use etcd://host:2379,host:2379?tls=1",
    **dict.fromkeys(("redis+unix", "valkey+unix", "valkey+socket"), f"use {SOCKET_FORM}"),
    "kazoo": "use zookeeper://host:2181,host:2181",
    **dict.fromkeys(
        ("file", "ipc", "sqlite", "sqlite+aiosqlite", "sqlite+pysqlite"),
        "for the processes of one machine, use local:///absolute/directory",
    ),
}
REQUIRABLE: Final = tuple(f.name for f in fields(Guarantees) if f.type is bool)
"""The guarantees that a caller can require: those that are true or false."""

# A dataclass evaluates its annotations, which would load the lazy name. It doesn't evaluate an alias.
type _OptionalFunction = PasswordFunction | None


@dataclass(frozen=True, repr=False)
class ResolvedUrl:
    """A URL that `resolve` has read. ``str`` hides its secrets."""

    text: str  # with its secrets
    scheme: str
    parsed: EngineUrl | None  # None: a third-party engine's own syntax
    settings: object | None = None  # None: the engine reads the text itself
    password_function: _OptionalFunction = None  # never called: each engine gets its own

    def __str__(self) -> str:
        return f"{self.scheme}://…" if self.parsed is None else str(self.parsed)

    def __repr__(self) -> str:
        return f"ResolvedUrl({str(self)!r})"

    def __getstate__(self) -> list[object]:
        """This is stored data: 0.6.0 needs the settings, and APScheduler's default job ids are a digest of it."""
        parsed = self.parsed
        if parsed is not None and self.password_function is not None:
            parsed = FunctionUrl.pack(parsed, self.password_function)
        return [self.text, self.scheme, parsed, self.settings]

    def __setstate__(self, state: list[Any]) -> None:
        text, scheme, parsed, settings = state
        password_function = None
        if isinstance(parsed, FunctionUrl):
            parsed, password_function = parsed.unpack()
        # Complete settings are kept, because they can have paths from the writer's working directory.
        if not _is_complete(settings):
            settings = _read_settings(scheme, parsed, password_function)
        ResolvedUrl.__init__(self, text, scheme, parsed, settings, password_function)


def _read_settings(scheme: str, parsed: EngineUrl, password_function: PasswordFunction | None) -> object:
    package = import_module(BUILT_IN[scheme])
    if password_function is None:
        return package.read_settings(parsed)
    return package.read_settings(parsed, password_function)


def _is_complete(settings: object) -> bool:
    """Whether unpickled settings have all their fields.

    Fields are pickled by position. If a class has gained one since, its last field is unset, and others may have shifted.
    """
    if isinstance(settings, tuple):
        return all(_is_complete(part) for part in settings)
    if is_dataclass(settings):
        names = [field.name for field in fields(settings)]
        return all(hasattr(settings, name) and _is_complete(getattr(settings, name)) for name in names)
    return True


def resolve(url: str | ResolvedUrl, password: Callable[[], str] | None = None) -> ResolvedUrl:
    """Find the engine and parse the URL, unless that is already done. Opens no file or connection. Raises InvalidInput."""
    if isinstance(url, ResolvedUrl):
        return url
    if not hasattr(url, "casefold"):  # only text has that, including a lazy string
        fix = "pass a string or a Path; an integration also accepts an incumbent.Client"
        raise InvalidInput("url", f"has type {type(url).__name__}", fix)
    password = password or _function_in_text(url)
    url = without_line_ending(url)
    scheme = _engine_scheme(url)
    module, _ = _find(scheme)
    if password is not None and scheme not in WITH_PASSWORDS:
        raise InvalidInput("password", f"is not supported by {scheme}://", "remove it")
    if scheme in BUILT_IN and hasattr(import_module(module), "read_settings"):
        parsed = read_url(url)
        password_function = None
        if password is not None:
            password_function = PasswordFunction(password)
            parsed = replace_password(parsed, password_function)
        settings = _read_settings(scheme, parsed, password_function)
        return ResolvedUrl(url, scheme, parsed, settings, password_function)
    with suppress(InvalidInput):
        return ResolvedUrl(url, scheme, EngineUrl.parse(url))
    return ResolvedUrl(url, scheme, None)


def _function_in_text(url: str) -> Callable[[], str] | None:
    """Return the function of a `password.UrlText`. That may be behind a lazy proxy, which `isinstance` would miss."""
    return getattr(url, "password_function", None)


def check_url(url: str | ResolvedUrl, *, require: Iterable[str] = ()) -> None:
    """Validate a URL at start-up, without contacting a server or creating anything.

    For a third-party engine this calls ``check_engine_url(url)`` in its package. Without that function, only the
    scheme and the import are checked. Files that the URL names need not exist until the first connection.

    Raises InvalidInput for a wrong scheme, option or guarantee name, and Unsupported for a missing driver.
    """
    _guarantee_names(require)
    url = resolve(url)
    module, _ = _find(url.scheme)
    try:
        package = import_module(module)
    except ImportError as error:
        raise Unsupported(
            f"{url.scheme}:// cannot be loaded: {error}; install the missing package"
        ) from error
    if url.settings is None:
        if hasattr(package, "check_engine_url"):
            package.check_engine_url(url.text)
    elif hasattr(package, "check_driver"):
        package.check_driver(url.settings)


def without_server(url: ResolvedUrl) -> ResolvedUrl:
    """Return the URL for a second connection of this process, which must not start an embedded server again."""
    package = import_module(_find(url.scheme)[0])
    if url.settings is None or not hasattr(package, "client_settings"):
        return url
    return replace(url, settings=package.client_settings(url.settings))


async def try_out(url: str) -> Engine:
    """Open the engine to measure it, and leave no trace where no election was ever held. An engine that needs more than `connect`
    for that has ``async def try_out(url: str) -> Engine`` beside it. Raises what `connect` raises."""
    return await _opened_by("try_out", url)


async def look(url: str) -> Engine:
    """Open the engine to read only: no file, table or key is created. An engine whose `connect` creates some has
    ``async def look(url: str) -> Engine`` beside it.

    Raises InvalidInput when there is nothing to read, and what `connect` raises.
    """
    return await _opened_by("look", url)


async def _opened_by(wanted: str, url: str) -> Engine:
    """Call the function `wanted` of the engine's package, or `connect` if there is none."""
    module, function = _find(_engine_scheme(url))
    package = import_module(module)
    return cast(Engine, await getattr(package, wanted, getattr(package, function))(without_line_ending(url)))


async def connect(url: str | ResolvedUrl, *, require: Iterable[str] = (), **options: object) -> Engine:
    """Open the engine. `options` are added to the options of the URL.

    `require` names fields of `Guarantees` that must be true.
    Raises InvalidInput for an unknown scheme, option or guarantee, Unsupported when the engine lacks a required guarantee.
    """
    required = _guarantee_names(require)
    if options:
        text = without_line_ending(url) if isinstance(url, str) else url.text
        url = text + ("&" if "?" in text else "?") + urlencode({name: str(v) for name, v in options.items()})
    url = resolve(url)
    module, function = _find(url.scheme)
    package = import_module(module)
    settings = await _settings_for_new_engine(url)
    settings = adapt_settings(settings, required)
    opening = getattr(package, function)(url.text) if settings is None else package.open_engine(settings)
    engine = cast(Engine, await opening)
    adapt_engine(engine, required)
    missing = [name for name in required if not getattr(engine.guarantees, name)]
    if missing:
        await engine.close()
        raise Unsupported(
            f"{url.scheme}:// does not guarantee {', '.join(missing)}, which was required; "
            "`incumbent doctor URL` shows what this server lacks"
        )
    return engine


async def _settings_for_new_engine(url: ResolvedUrl) -> object:
    """With a password function, wait for its first result and read the settings again with that."""
    if url.parsed is None or url.password_function is None:
        return url.settings
    # A new one, because it can't be pickled once it was called, and `url` must stay picklable.
    password_function = PasswordFunction(url.password_function.function)
    await password_function.refresh()
    parsed = replace_password(url.parsed, password_function)
    return _read_settings(url.scheme, parsed, password_function)


def ender(url_or_scheme: str) -> Ender:
    """The ender of that engine. Imports as little as possible, for the guardian.

    Raises InvalidInput(field="url") for an unknown scheme.
    """
    scheme = _engine_scheme(url_or_scheme) if "://" in url_or_scheme else url_or_scheme.lower()
    module, _ = _find(scheme)
    return cast(Ender, import_module(f"{module}.ender").make_ender())


async def examine(url: str) -> Examination:
    """Examine the server with the engine's `doctor` module.

    Raises InvalidInput, EngineUnavailable, and Unsupported when the engine has none.
    """
    return cast(Examination, await _part(url, "doctor").examine(url))


async def bump(url: str, above: int = 0) -> int:
    """Raise the incarnation of the engine: all later tokens are above all earlier ones. Returns the new incarnation.

    It is raised beyond that of the token `above`, so any recent token of another engine stands for all of them.
    Raises InvalidInput, EngineUnavailable, OutcomeUnknown, and Unsupported when the engine has no incarnation to raise.
    """
    former, _ = split_token(above)
    if former >= TOKEN_INCARNATION_MAX:
        raise InvalidInput("above", "is in the last incarnation", "check the token, or use new fences")
    if not above and _engine_scheme(url) == "local":  # 0.4.0 can't lead in a directory that was bumped
        raise Unsupported("local:// needs an operator only after a change of engine: pass --above TOKEN")
    for _ in range(TOKEN_INCARNATION_MAX):
        if (incarnation := cast(int, await _part(url, "operator").bump(url))) > former or not above:
            return incarnation
    raise EngineError("the incarnation does not rise: check that the server keeps its data")


def known_schemes() -> list[str]:
    """The schemes that `connect` accepts: built in and registered."""
    return sorted({*BUILT_IN, *_registered()})


def _guarantee_names(require: Iterable[str]) -> tuple[str, ...]:
    required = (require,) if isinstance(require, str) else tuple(require)
    unknown = sorted(set(required) - set(REQUIRABLE))
    if unknown:
        raise InvalidInput(
            "require", f"{unknown[0]!r} is not a guarantee", f"use one of {', '.join(REQUIRABLE)}"
        )
    return required


def _part(url: str, part: str) -> ModuleType:
    """An optional module of the engine. Raises Unsupported when there is none."""
    module, _ = _find(_engine_scheme(url))
    if find_spec(f"{module}.{part}") is None:
        raise Unsupported(f"{_engine_scheme(url)}:// has no {part}")
    return import_module(f"{module}.{part}")


def _engine_scheme(url: str) -> str:
    """The scheme under which the URL's engine is listed. A third-party ``valkey://`` comes before our reading of it."""
    if "://" not in url and (url.startswith(("/", ".", "~")) or url[1:3] in (":\\", ":/")):
        raise InvalidInput("url", "has no scheme", "use local:///absolute/directory, or pass a pathlib.Path")
    scheme = scheme_of(url)
    return scheme if scheme in BUILT_IN or scheme in _registered() else scheme_of(in_own_scheme(url))


def _find(scheme: str) -> tuple[str, str]:
    """The engine's package and the name of its connect function. A registered engine cannot replace a built-in one."""
    if scheme in BUILT_IN:
        require_bundled(BUILT_IN[scheme])
        return BUILT_IN[scheme], "connect"
    try:
        return _registered()[scheme]
    except KeyError:
        raise InvalidInput(
            "url",
            f"{scheme!r} is not a known engine",
            _SCHEME_HINTS.get(scheme, f"use one of {', '.join(known_schemes())}"),
        ) from None


def _registered() -> dict[str, tuple[str, str]]:
    found: dict[str, tuple[str, str]] = {}
    for point in importlib.metadata.entry_points(group=ENTRY_POINT_GROUP):
        found.setdefault(point.name, (point.module, point.attr))
    return found
