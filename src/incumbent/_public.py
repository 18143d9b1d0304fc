"""Makes `help()`, `repr()` and pickles show the path from which users import a class, instead of its source file."""

from collections.abc import Callable, Iterable
from types import FunctionType


def public[T](module: str) -> Callable[[T], T]:
    """Decorate a class or function that `module` exports lazily. It must be the outermost decorator."""

    def decorate(value: T) -> T:
        set_public_module(module, [value])
        return value

    return decorate


def set_public_module(module: str, values: Iterable[object]) -> None:
    """Set `__module__` of the classes and functions among `values`, which `module` must export under their own names.

    `inspect.getsource` no longer finds such a class, although it still finds each method.
    """
    for value in values:
        if isinstance(value, type | FunctionType):
            for member in vars(value).values():
                if isinstance(member, FunctionType) and member.__module__ == value.__module__:
                    member.__module__ = module
            value.__module__ = module
