import sys

import pytest

from tests.fencing.packages import ASYNC_DRIVERS
from tests.surroundings.programs import installed


@pytest.fixture
def async_drivers(monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path, str(installed(ASYNC_DRIVERS))])
