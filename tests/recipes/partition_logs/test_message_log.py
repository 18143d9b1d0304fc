"""The example: real brokers that fail under load, and a judge that finds what would be wrong."""

import json

import pytest

from incumbent.demo.message_log.__main__ import run
from incumbent.demo.message_log.judge import judge

GOOD = (
    ("sent", "p", "x", -1),
    ("sent", "p", "y", -1),
    ("sent", "p", "unanswered", -1),
    ("acknowledged", "p", "x", -1),
    ("acknowledged", "p", "y", 2),
    ("read", "c", "x", 1),
    ("read", "c", "y", 2),
    ("read", "all", "x", 1),
    ("read", "all", "y", 2),
    ("complete", "all", "", 3),
)


def history(*events):
    names = ("event", "client", "message", "offset")
    return [json.dumps(dict(zip(names, event, strict=True)) | {"partition": 3}) for event in events]


def test_a_right_history_is_clean():
    verdict = judge(history(*GOOD))
    assert (verdict.wrong, verdict.acknowledged, verdict.read) == ([], 2, 4)


@pytest.mark.parametrize(
    ("changed", "found"),
    [
        ({7: None}, "x was acknowledged at -1, and all does not find it"),
        ({5: ("read", "c", "other", 1)}, "offset 1 is other, and x for all"),
        ({6: ("read", "c", "x", 2)}, "x is doubled, at 1 and 2"),
        ({5: GOOD[6], 6: GOOD[5]}, "c has read 1 after 2"),
        ({1: None}, "y was never sent"),
        ({9: None}, "nobody read it from its beginning to its end"),
        ({9: ("complete", "all", "", 2)}, "all read up to 2, and y was acknowledged at 2"),
        ({4: ("acknowledged", "p", "y", 1)}, "offset 1 is y, and x for c"),
        ({9: ("completed", "all", "", 3)}, "unknown event 'completed'"),
    ],
)
def test_the_judge_finds_what_is_wrong(changed, found):
    events = [changed.get(at, event) for at, event in enumerate(GOOD)]
    wrong = judge(history(*filter(None, events))).wrong
    assert any(found in one for one in wrong), wrong


@pytest.mark.slow
@pytest.mark.timeout(180)
async def test_no_message_is_lost_or_doubled_while_brokers_fail(tmp_path, capsys):
    """P60. P61. P64."""
    verdict = await run(f"local://{tmp_path}/engine", tmp_path, rounds=1, seed=1)
    assert verdict.wrong == []
    assert verdict.acknowledged > 500
    said = capsys.readouterr().out
    assert all(fault in said for fault in ("killed", "stopped", "cut off"))
