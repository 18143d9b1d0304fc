"""The limits of the built-in cluster, which an embedded voter accepts in its URL, and sessions with very many members."""

import pytest

from incumbent.cli.serve.settings import settings
from incumbent.engines.cluster import parse
from incumbent.errors import InvalidInput
from incumbent.kv.api import LeaseGrant, LeaseRevoke, PutKey
from incumbent.kv.machine import SINGLE_DELETIONS_MAX, Machine
from incumbent.node.limits import SETTABLE_LIMITS, Limits
from tests.engines.peak import killed_at_the_peak
from tests.voter.processes import processes

URL = "cluster:///data?cluster=app&node=a&peers=a@127.0.0.1:7400"


@pytest.mark.parametrize("name", SETTABLE_LIMITS)
def test_url_option_matches_the_serve_setting(name):
    served = settings(None, {}, {"node": "a", "data_dir": "/data", name: "12345"})
    assert parse(f"{URL}&{name}=12345").limits == served.voter.limits != Limits()


@pytest.mark.parametrize("value", ["", "0", "-1", "1.5", "96MiB", "²", str(1 << 41)])
def test_invalid_limit_names_the_option(value):
    with pytest.raises(InvalidInput, match="stored_bytes_max"):
        parse(f"{URL}&stored_bytes_max={value}")


def test_ending_a_large_session_does_not_move_the_keys_for_each_member():
    """That took quadratic time, during which no voter responded."""

    class Keys(list):
        def __delitem__(self, index):
            raise AssertionError("deleted one by one")

    machine, keys = Machine(), [b"%05d" % number for number in range(SINGLE_DELETIONS_MAX + 1)]
    commands = [LeaseGrant(7, 10**10), PutKey(b"00500-cell", b"v"), *(PutKey(key, b"", 7) for key in keys)]
    for index, command in enumerate(commands, 1):
        machine.apply(index, 1, command)
    machine._sorted = Keys(machine._sorted)
    _, changes = machine.apply(len(commands) + 1, 1, LeaseRevoke(7))
    assert [change.key for change in changes] == keys
    assert machine._sorted == [b"00500-cell"]
    machine.invariants()


@pytest.mark.long
@pytest.mark.peak
@pytest.mark.linux
@pytest.mark.timeout(1500)
async def test_the_voters_outlive_a_process_that_is_killed_with_10_000_locks(tmp_path):
    with processes(tmp_path, "abc") as voters:
        voters.form(*"abc")
        await killed_at_the_peak(f"cluster://{voters.endpoint('a')}", requested=10_000, held=10_000)
        assert all(process.poll() is None for process in voters.running.values())
        voters.kill(*"abc")
        voters.start(*"abc")
        voters.leader("abc")
