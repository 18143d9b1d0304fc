"""The judge of the framework tests finds each kind of fault, and allows for late writes."""

import pytest

from tests.contrib.judge import acts, faults


@pytest.mark.parametrize(
    ("lines", "fault"),
    [
        (["10 1 2 act ", "20 2 1 act "], "came after an act with token 2"),
        (["20 1 2 act ", "10 2 1 act "], None),
        (["10 1 0 sent 5.0", "20 2 0 sent 5.1"], "came too soon"),
        (["10 1 0 sent 5.5", "20 2 0 sent 5.0"], None),
        (["10 1 0 tick noon", "20 2 0 tick noon"], "began 2 times"),
    ],
)
def test_faults(tmp_path, lines, fault):
    (history := tmp_path / "history").write_text("\n".join([*lines, ""]))
    assert [fault in found for found in faults(acts(history))] == ([True] if fault else [])
