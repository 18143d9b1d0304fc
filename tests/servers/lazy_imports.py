"""Lets Python 3.14 run our source, by imitating `lazy import`.

conda-forge has no 3.15 for Windows, for embedding in uWSGI, with mysqlclient or without the GIL. Delete this file once it has.
"""

import builtins
import re
import sys
from importlib import machinery
from types import ModuleType

STATEMENT = re.compile(r"^lazy (import [\w. ]+|from [\w.]+ import (?:\([^)]*\)|[\w, ]+))", re.MULTILINE)


def install(site_packages):
    """Make the interpreter that has this folder call `enable` when it starts."""
    files = {
        "lazy_imports.py": __loader__.get_data(__file__),
        "lazy_imports.pth": b"import lazy_imports; lazy_imports.enable()\n",
    }
    for name, content in files.items():
        path = site_packages / name
        if not path.exists() or path.read_bytes() != content:  # another test may be reading it
            path.write_bytes(content)


def enable():
    loaders = (
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (Loader, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )
    sys.path_hooks.insert(0, machinery.FileFinder.path_hook(*loaders))
    sys.path_importer_cache.clear()


class Loader(machinery.SourceFileLoader):
    def source_to_code(self, data, path):
        if b"\nlazy " in data:
            data = STATEMENT.sub(as_call, data.decode())
        return super().source_to_code(data, path)


def as_call(statement):
    """A call of `defer` with as many lines as the statement."""
    return f"__import__({__name__!r}).defer(globals(), '''{statement[1]}''')"


def defer(namespace, statement):
    if not isinstance(namespace["__builtins__"], LazyNames):
        namespace["__builtins__"] = LazyNames(namespace)
        sys.modules[namespace["__name__"]].__class__ = LazyModule
    source, _, names = statement.partition("import ")
    for each in filter(None, map(str.strip, names.strip("()").split(","))):
        name = each.split()[-1].partition(".")[0]  # `import a.b` binds `a`
        namespace["__builtins__"].statements[name] = f"{source}import {each}"


class LazyNames(dict):
    """A module's built-ins. Python looks here for a name that isn't among its globals."""

    def __init__(self, namespace):
        super().__init__(vars(builtins))
        self.namespace = namespace
        self.statements = {}

    def __missing__(self, name):
        exec(self.statements[name], self.namespace)
        return self.namespace[name]


class LazyModule(ModuleType):
    def __getattr__(self, name):
        if name in self.__builtins__.statements:
            return self.__builtins__[name]
        return super().__getattribute__(name)  # raises the module's own error
