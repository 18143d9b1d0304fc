"""A verb of `incumbent cluster` reports only what has happened, and keeps its exit code when it is repeated."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest

from incumbent.engines.cluster.backup import read_backup
from incumbent.kv.api import PutKey
from incumbent.net.address import show_address
from tests.cli.operating import command, follow
from tests.engines.cluster.test_recovery import logged, options, without_peers
from tests.net.ports import free_addresses
from tests.voter.cluster import CLUSTER, STEADY, Cluster, cluster, until

pytestmark = pytest.mark.slow


@pytest.fixture
async def three(tmp_path):
    async with cluster(tmp_path, *"abc", timing=STEADY) as voters:
        await voters.leader()
        yield voters


async def run(voters, *words, code=0):
    return await command("cluster", *words, *options(voters), code=code)


async def run_json(voters, *words, code=0):
    output = await run(voters, *words, "--json", code=code)
    return json.loads(output[output.index("{\n") :])


def named(voters, name):
    return f"{name}={show_address(voters.addresses[name])}"


async def start_empty(tasks, voters, name, caplog):
    """Start a node that waits for an operator."""
    caplog.set_level("INFO")
    tasks.create_task(voters.start(name))
    await logged(caplog, f"{name} is waiting")


async def test_digest_does_not_speak_for_nodes_that_do_not_respond(three):
    assert (await run(three, "digest")).endswith("\nall nodes have the same state\n")
    await three.stop("c")
    assert "a, b have the same state, but the state of c is unknown" in await run(three, "digest")
    assert (await run_json(three, "digest"))["same"] is None
    await three.stop("b")
    assert "nothing was compared; the state of b, c is unknown" in await run(three, "digest")


async def test_digest_fails_if_the_states_differ(three):
    async with three.client() as client:
        await client.submit(PutKey(b"k", b"v"), timeout=10)
    machine = three.voters["c"].driver._node.machine
    await until(lambda: b"k" in machine._values)
    machine._values[b"other"] = machine._values[b"k"]
    machine._digest.touch(b"other")
    await until(lambda: len({voter.driver.summary().applied for voter in three.voters.values()}) == 1)
    assert "DIFFERENT STATES" in await run(three, "digest", code=1)


async def test_remove_warns_but_succeeds_if_no_member_has_that_name(three):
    assert "warning" not in await run(three, "remove", "c")
    for name in ("c", "bb", show_address(three.addresses["b"])):
        output = await run(three, "remove", name)
        assert f"warning: no member is named {name}, so nothing was removed" in output
        assert "voters: a, b\n" in output


async def test_add_and_replace_report_no_change_for_a_present_voter(three):
    added = await run_json(three, "add", named(three, "b"))
    assert added["as"] == "voter"
    assert "nothing has changed" in added["warning"]
    output = await run(three, "replace", named(three, "b"))
    assert "nothing has changed" in output
    assert "replaced:" not in output


@pytest.mark.parametrize("name", ["c", "d"])
async def test_replace_reports_a_replacement_only_if_it_removed_a_member(three, tmp_path, caplog, name):
    await three.stop("c")
    three.path = tmp_path / "new"
    three.addresses = three.addresses | free_addresses(name)
    without_peers(three)
    async with asyncio.TaskGroup() as tasks:
        await start_empty(tasks, three, name, caplog)
        output = await run(three, "replace", named(three, name))
    assert ("replaced:" in output) == (name == "c")
    assert ("none was removed" in output) == (name == "d")
    if name == "d":
        assert "voters: a, b, d\n" in await follow(output, *options(three), NAME="c")


@pytest.mark.parametrize("can_connect", [True, False])
async def test_init_reports_a_formed_cluster_only_if_it_has_a_leader(
    tmp_path, caplog, monkeypatch, can_connect
):
    two = Cluster(tmp_path, "a", "b")
    without_peers(two)
    if not can_connect:
        monkeypatch.setattr("incumbent.voter.transport.network.Network.send", lambda *_: None)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(two.stop)
        async with asyncio.TaskGroup() as tasks:
            for name in two.names:
                await start_empty(tasks, two, name, caplog)
            nodes = [named(two, name) for name in two.names]
            timeout = 20 if can_connect else 0.5
            output = await command("cluster", "init", *nodes, "--cluster", CLUSTER, "--timeout", timeout)
        assert ("formed: a, b" in output) == can_connect
        assert ("no leader is known to a, b" in output) != can_connect
        if not can_connect:
            assert "none" in await follow(output, *options(two), "--timeout", 0.5, code=1)


async def snapshot_to(output, voters, directory):
    """Return the exit code and standard error of `cluster snapshot -`."""
    words = [sys.executable, "-m", "incumbent", "cluster", "snapshot", "-", *map(str, options(voters))]
    done = await asyncio.to_thread(
        subprocess.run, words, stdout=output, stderr=subprocess.PIPE, text=True, cwd=directory, check=False
    )
    return done.returncode, done.stderr


async def test_a_snapshot_on_standard_output_can_be_restored(three, tmp_path):
    async with three.client() as client:
        await client.submit(PutKey(b"k", b"the value"), timeout=10)
    with (tmp_path / "backup").open("wb") as output:
        code, errors = await snapshot_to(output, three, tmp_path)
    assert code == 0
    assert "bytes: " in errors
    assert not (tmp_path / "-").exists()
    assert b"the value" in read_backup(tmp_path / "backup").state
    await command("cluster", "restore", tmp_path / "backup", "--node", "n", "--data-dir", tmp_path / "new")


@pytest.mark.linux
async def test_a_snapshot_that_standard_output_cannot_take_fails(three, tmp_path):
    reader, closed_pipe = os.pipe()
    os.close(reader)
    keyboard, terminal = os.openpty()
    full_disk = os.open("/dev/full", os.O_WRONLY)
    try:
        for output, words in ((closed_pipe, "Broken pipe"), (terminal, "terminal"), (full_disk, "No space")):
            code, errors = await snapshot_to(output, three, tmp_path)
            assert code == 2
            assert words in errors
    finally:
        for descriptor in (closed_pipe, keyboard, terminal, full_disk):
            os.close(descriptor)


async def test_status_fails_without_a_majority_even_while_a_leader_is_reported(three):
    await three.stop("c")
    assert (await run_json(three, "status"))["majority"] is True
    await three.stop("b")
    output = await run(three, "status", code=1)
    assert "unreachable" in output
    assert "no majority" in output
