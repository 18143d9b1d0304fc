"""Keeps the engine's password out of ``celery report``, ``inspect report`` and ``inspect conf``.

Importing this module wraps Celery's filter for settings, which only knows a fixed list of names. An application whose
settings are all strings never imports incumbent outside its beat. So this module is also an entry point in the group
``celery.commands``, which the ``celery`` command imports in every process.
"""

from collections.abc import Mapping
from typing import Final

import click
from celery.app import utils
from kombu.utils.encoding import safe_repr

from incumbent.contrib.passwords import shown_setting

command: Final = click.Command("incumbent", hidden=True)
"""The entry point has to be a command. It does nothing."""

_celery_filter: Final = utils.filter_hidden_settings


def _filter_hidden_settings(settings: Mapping[object, object]) -> dict[object, object]:
    filtered = _celery_filter(settings)
    return {name: shown_setting(name, value, safe_repr) for name, value in filtered.items()}


utils.filter_hidden_settings = _filter_hidden_settings
