"""Keeps the engine's password out of Django's debug page and error mail.

Importing this module wraps `ExceptionReporter.get_traceback_data`. A reporter or filter class of our own would need a
setting, and would replace the project's.
"""

import traceback
from types import FrameType
from typing import Any, Final

from django.template.defaultfilters import pprint
from django.views.debug import ExceptionReporter

from incumbent.contrib.passwords import MASK, hide_passwords, shown_setting

_django_traceback_data: Final = ExceptionReporter.get_traceback_data


def _get_traceback_data(self: ExceptionReporter) -> dict[str, Any]:
    data: dict[str, Any] = _django_traceback_data(self)
    for section in ("settings", "request_meta"):  # under runserver, the latter includes the environment
        data[section] = {name: shown_setting(name, value, pprint) for name, value in data[section].items()}
    packages = _packages_with_password(data["frames"])
    for entry in data["frames"]:
        _hide_in_source(entry)
        if entry.get("tb") is None or "vars" not in entry:
            continue
        if _package_of(entry["tb"].tb_frame) in packages:
            entry["vars"] = [(name, MASK) for name, _ in entry["vars"]]
        else:
            entry["vars"] = [(name, hide_passwords(text)) for name, text in entry["vars"]]
    return data


def _hide_in_source(entry: dict[str, Any]) -> None:
    for part in entry.keys() & {"pre_context", "post_context"}:
        entry[part] = [hide_passwords(line) for line in entry[part]]
    if entry.get("context_line"):
        entry["context_line"] = hide_passwords(entry["context_line"])


def _packages_with_password(entries: list[dict[str, Any]]) -> set[str]:
    """Return incumbent, and the packages that it has called to connect, such as a driver.

    Their variables can hold the password in any form, so none of them is shown.
    """
    packages = {"incumbent"}
    for entry in entries:
        tb = entry.get("tb")
        if tb is not None and _passes_password_on(tb.tb_frame):
            packages.update(_package_of(frame) for frame, _ in traceback.walk_tb(tb))
    return packages


def _passes_password_on(frame: FrameType) -> bool:
    module = _module_of(frame)
    return module == "incumbent.contrib.django" or module.startswith(("incumbent.engines.", "incumbent.net."))


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _package_of(frame: FrameType) -> str:
    return _module_of(frame).partition(".")[0]


ExceptionReporter.get_traceback_data = _get_traceback_data
