"""Lengths of time are taken as people write them, or refused by name."""

import math
import sys
import threading
from datetime import timedelta
from decimal import Decimal

import pytest

import incumbent
from incumbent.durations import FOREVER_S, seconds
from incumbent.errors import InvalidInput


@pytest.mark.parametrize(
    ("value", "meant"),
    [
        (5, 5.0),
        (0.25, 0.25),
        (Decimal("0.5"), 0.5),
        (timedelta(minutes=2), 120.0),
        ("5", 5.0),
        ("5s", 5.0),
        (" 500 ms ", 0.5),
        ("1.5 min", 90.0),
        (".5 H", 1800.0),
        ("2 days", 172800.0),
    ],
)
def test_what_is_taken(value, meant) -> None:
    assert seconds("ttl", value) == meant


@pytest.mark.parametrize(
    "value",
    [
        None,
        True,
        "",
        "s",
        "5 x",
        "-5s",
        "1,5s",
        "1e3",
        "5s5",
        "\u0665s",
        b"5",
        [5],
        math.nan,
        math.inf,
        -1,
        0,
        timedelta(0),
        10**400,
        1e308,
    ],
)
def test_what_is_refused_names_the_field(value) -> None:
    with pytest.raises(InvalidInput) as refused:
        seconds("ttl", value)
    assert refused.value.field == "ttl"
    assert "seconds" in refused.value.fix


def test_bounds_are_told() -> None:
    assert seconds("ttl", 2, 2, 3) == 2
    for outside in (1.9, "4s"):
        with pytest.raises(InvalidInput, match="at least 2 and at most 3"):
            seconds("ttl", outside, 2, 3)


@pytest.mark.parametrize("forever", [sys.maxsize, timedelta.max, threading.TIMEOUT_MAX])
def test_the_usual_ways_to_write_forever_are_valid(forever, tmp_path, caplog) -> None:
    assert seconds("timeout", forever) == FOREVER_S
    with (
        incumbent.Client(f"local://{tmp_path}/e", guardian=False) as client,
        client.lock("l", max_hold=forever).hold(timeout=forever) as term,
    ):
        assert term.is_valid
    assert not caplog.records


def test_long_periods_are_unchanged() -> None:
    assert seconds("every", "366d") == 366 * 86400
    assert seconds("retention_age", timedelta(days=30 * 365)) == 30 * 365 * 86400


def test_a_number_that_would_overflow_is_rejected_wherever_it_is_passed(tmp_path) -> None:
    with pytest.raises(InvalidInput, match=r"max_hold.*at most 1e\+19"):
        incumbent.Client(f"local://{tmp_path}/e").lock("l", max_hold=1e308)
    with pytest.raises(InvalidInput, match="preempt_delay"):
        incumbent.Preference(preempt_delay=1e308)
    with pytest.raises(InvalidInput, match="busy_timeout"):
        incumbent.Client(f"local://{tmp_path}/e?busy_timeout=1e308").lock("l").acquire()
