"""When the nodes' reports show a majority with a leader."""

import pytest

from incumbent.voter.client.majority import has_led_majority


def reports(leaders, voters="abc", outgoing=""):
    members = {"voters": list(voters), "outgoing": list(outgoing)}
    return [
        {"id": node, "leader": leader, "commit": 1, "members": members} for node, leader in leaders.items()
    ]


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (reports({"a": "a", "b": "a"}), True),
        (reports({"a": "a", "b": "a", "c": None}), True),
        ([], False),
        (reports({"a": "a"}), False),
        (reports({"a": None, "b": None, "c": None}), False),
        (reports({"a": "a", "b": "c"}), False),
        (reports({"a": "a", "learner": "a"}), False),
        (reports({"a": "a", "b": "a"}, voters="abcd"), False),
        (reports({"a": "a", "b": "a"}, outgoing="ade"), False),
        (reports({"a": "a", "b": "a", "d": "a"}, outgoing="ade"), True),
    ],
)
def test_a_majority_must_report_one_leader(found, expected):
    assert has_led_majority(found) is expected
