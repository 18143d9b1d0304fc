"""The settings of `incumbent serve`: from a file, the environment and flags, the latter having priority."""

from pathlib import Path

import pytest

from incumbent.cli.serve.settings import read_rules, settings
from incumbent.errors import InvalidInput
from incumbent.node.limits import Limits
from incumbent.voter.config import check_config

NODE = {"node": "a", "data_dir": "d", "listen": "127.0.0.1:7400"}


def test_limits_of_the_log_and_of_the_history_have_names(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text(
        "snapshot_entries = 10\nsnapshot_bytes = 20\nlog_tail_entries = 30\nhistory_changes = 40\n"
    )
    environment = {"INCUMBENT_HISTORY_BYTES": "50", "INCUMBENT_SNAPSHOT_BYTES": "21"}
    limits = settings(str(file), environment, {**NODE, "snapshot_entries": "11"}).voter.limits
    assert (limits.snapshot_entries, limits.snapshot_bytes) == (11, 21)
    assert limits.replica.compaction_tail == 30
    assert (limits.history_changes, limits.history_bytes) == (40, 50)


def test_the_bounds_for_newcomers_have_names() -> None:
    bounds = {"sessions_max": "10", "stored_bytes_max": "20", "watches_max": "30"}
    limits = settings(None, {}, {**NODE, **bounds}).voter.limits
    assert (limits.sessions_max, limits.stored_bytes_max, limits.watches_max) == (10, 20, 30)


def test_election_timeouts_may_follow_round_trips() -> None:
    timing = settings(None, {}, {**NODE, "election_ms": "200", "election_ms_max": "900"}).voter.timing
    assert (timing.election_timeout_min_ns, timing.adaptive_max_ns) == (200_000_000, 900_000_000)
    assert settings(None, {}, NODE).voter.timing.adaptive_max_ns == 0


def test_an_adaptive_timeout_that_could_not_adapt_is_refused() -> None:
    with pytest.raises(InvalidInput, match="election_ms_max"):
        check_config(settings(None, {}, {**NODE, "election_ms_max": "300"}).voter)


def test_what_is_not_said_is_as_by_default() -> None:
    assert settings(None, {}, NODE).voter.limits == Limits()


@pytest.mark.parametrize("value", ["0", "-1", "many", "1.5", str(1 << 50)])
def test_a_limit_that_is_none_is_refused_by_its_name(value: str) -> None:
    with pytest.raises(InvalidInput, match="history_bytes"):
        settings(None, {}, {**NODE, "history_bytes": value})


@pytest.mark.parametrize(
    ("line", "field", "fact"),
    [
        ("heartbeat = 5", "heartbeat", ""),
        ("sessions_max = 0", "sessions_max", ""),
        ("cluster = 5", "cluster", ""),
        ("http = 7480", "http", ""),
        ("peers = 3", "peers", ""),
        ("peers = [3]", "peers", ""),
        ("peers = ['b=127.0.0.1:7400']", "peers", "'a'"),
        ("protocol = 'rafts'", "protocol", "rafts"),
        ("heartbeat_ms = 900", "timing", "900 ms"),
        ("[[allow]]\nelection = 'e'", "allow", "rule 1"),
        ("\npriority = \n", "config", "line 2"),
    ],
)
def test_an_error_in_the_file_names_it_and_the_key_or_line(
    tmp_path: Path, line: str, field: str, fact: str
) -> None:
    file = tmp_path / "node.toml"
    file.write_text(line)
    with pytest.raises(InvalidInput) as caught:
        settings(str(file), {}, NODE, check_together=True)
    assert caught.value.field == field
    assert str(file) in caught.value.problem
    assert fact in caught.value.problem


@pytest.mark.parametrize("flags", [{"sessions_max": "0"}, {"heartbeat_ms": "900"}])
def test_an_error_in_a_flag_is_not_blamed_on_the_file(tmp_path: Path, flags: dict[str, str]) -> None:
    file = tmp_path / "node.toml"
    file.write_text("sessions_max = 10\nheartbeat_ms = 50")
    with pytest.raises(InvalidInput) as caught:
        settings(str(file), {}, NODE | flags, check_together=True)
    assert "node.toml" not in str(caught.value)


def test_an_error_in_a_rule_names_the_file_and_the_rule(tmp_path: Path) -> None:
    file = tmp_path / "rules.toml"
    file.write_text("[[allow]]\noperator = true\nnames = ['a']\n[[allow]]\nelection = 'e'\nname = ['a']")
    with pytest.raises(InvalidInput, match=r"rule 2: 'name'.*rules\.toml"):
        read_rules(str(file))
