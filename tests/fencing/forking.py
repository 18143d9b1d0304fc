"""Runs a function in a forked child, for tests of forks."""

import os
from collections.abc import Callable
from typing import Final

from incumbent.errors import EngineUnavailable, IncumbentError, InvalidInput

NOTHING: Final = 0
ANYTHING_ELSE: Final = 1
CODES: Final[dict[type[IncumbentError], int]] = {InvalidInput: 7, EngineUnavailable: 8}


def in_a_child(act: Callable[[], object]) -> type[IncumbentError] | None:
    """Fork, call the function in the child, and return the name of the error that it raised. The child ends with os._exit."""
    child = os.fork()
    if child == 0:
        code = ANYTHING_ELSE
        try:
            act()
            code = NOTHING
        except IncumbentError as error:
            code = CODES.get(type(error), ANYTHING_ELSE)
        finally:
            os._exit(code)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code != ANYTHING_ELSE, "the child failed in another way"
    return {code: kind for kind, code in CODES.items()}.get(code)
