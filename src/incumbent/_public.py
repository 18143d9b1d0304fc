"""Makes `help()`, `repr()` and pickles show the path from which users import a class, instead of its source file."""

import inspect
import sys
from collections.abc import Iterable
from typing import ForwardRef, get_type_hints


def set_public_module(module: str, values: Iterable[object]) -> None:
    """Set `__module__` of the classes and functions among `values`, which `module` must export under their own names.

    `inspect.getsource` no longer finds such a class, although it still finds each method.
    """
    for value in values:
        if not isinstance(value, type) and not inspect.isfunction(value):
            continue
        home = value.__module__
        if home == module:
            continue
        if isinstance(value, type):
            try:
                _resolve_annotations(value, home)
            except NameError:
                continue  # another thread is still importing `home`; the internal path works too
            for member in vars(value).values():
                if inspect.isfunction(member) and member.__module__ == home:
                    member.__module__ = module
        value.__module__ = module


def _resolve_annotations(cls: type, home: str) -> None:
    """Replace string annotations by types. typing, msgspec and pydantic would look their names up in `__module__`."""
    names = vars(sys.modules[home])
    types = inspect.get_annotations(cls, globals=names, locals={}, eval_str=True)
    if any(isinstance(each, ForwardRef) for each in types.values()):  # a NamedTuple wraps its strings
        types = get_type_hints(cls, names, {}, include_extras=True)
    if types:
        cls.__annotations__ = types
    for name, field in vars(cls).get("__dataclass_fields__", {}).items():
        field.type = types.get(name, field.type)
