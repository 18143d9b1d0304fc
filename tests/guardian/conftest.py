"""Fixtures for the tests in this folder."""

from tests.closing import close_later

__all__ = ["close_later"]
