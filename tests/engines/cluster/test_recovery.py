"""An operator brings a cluster back after it has lost disks, by following its messages."""

import asyncio
import shutil
import zlib
from contextlib import AsyncExitStack, aclosing, closing
from dataclasses import replace

import pytest

import incumbent
from incumbent.consensus.api import DurableRecord, LogEntry
from incumbent.consensus.paxos.values import write_tag
from incumbent.engines import registry
from incumbent.engines.cluster.backup import read_backup, write_backup
from incumbent.engines.cluster.members import incarnation_of
from incumbent.engines.transactions.incarnation import raise_incarnation
from incumbent.errors import IdentityMismatch, InvalidInput, OutcomeUnknown
from incumbent.kv.api import PutKey, Range, encode
from incumbent.kv.machine import Machine
from incumbent.net.address import show_address
from incumbent.storage.identity import open_identity
from incumbent.storage.log import RaftLog
from tests.cli.operating import command, follow, new_token
from tests.engines.leading import opened
from tests.voter.cluster import CLUSTER, PATIENT, STEADY, Cluster, cluster, until

pytestmark = pytest.mark.slow


def endpoints(voters):
    return ",".join(map(show_address, voters.addresses.values()))


def url_of(voters):
    return f"cluster://{endpoints(voters)}"


def options(voters):
    return "--cluster", CLUSTER, "--endpoints", endpoints(voters)


def embedded(voters, node):
    peers = ",".join(f"{name}@{show_address(at)}" for name, at in voters.addresses.items())
    return f"cluster://{voters.path / node}?cluster={CLUSTER}&node={node}&peers={peers}"


def without_peers(voters):
    voters.config = lambda name: replace(
        Cluster.config(voters, name), peers={}, listen=voters.addresses[name]
    )


def into(directory):
    return "--cluster", CLUSTER, "--node", "a", "--data-dir", directory / "a"


async def logged(caplog, text):
    await until(lambda: text in caplog.text, 30)
    return next(line for line in caplog.messages if text in line)


async def test_a_rebuilt_cluster_leads_with_higher_tokens_after_the_recommended_bump(tmp_path, caplog):
    """P31"""

    async def token():
        async with client.election("e").campaign() as term:
            return term.token

    async with cluster(tmp_path, "a") as one, incumbent.connect(url_of(one), guardian=False) as client:
        before = [await token() for _ in range(20)]
        await one.stop()
        shutil.rmtree(tmp_path / "a")
        await one.start()
        async with asyncio.TaskGroup() as tasks:
            after = tasks.create_task(token())
            await follow(await logged(caplog, "engine bump"), TOKEN=max(before))
        assert after.result() > max(before)


async def test_a_bump_with_an_embedded_voters_url_reaches_the_running_voter(tmp_path):
    async with cluster(tmp_path, "a") as one:
        assert await registry.bump(embedded(one, "a")) == 1
        assert await new_token(url_of(one)) >> 56 == 1


async def test_a_bump_wakes_the_watch_of_a_quiet_election(tmp_path):
    async with cluster(tmp_path, "a") as one, opened(url_of(one)) as engine:
        watch = engine.watch("e", (await engine.roster("e")).cursor)
        async with aclosing(watch), asyncio.timeout(10), asyncio.TaskGroup() as tasks:
            woken = tasks.create_task(anext(watch))
            await until(lambda: one.voters["a"].driver.status().watches)
            await new_token(url_of(one))
            assert not woken.done()
            await registry.bump(url_of(one))


async def test_a_delayed_bump_does_not_lower_the_incarnation(tmp_path):
    async with cluster(tmp_path, "a") as one, one.client() as client:

        class Delayed:
            read = client.read

            async def submit(self, request, timeout):
                await registry.bump(url_of(one), above=1 << 56)
                return await client.submit(request, timeout=timeout)

        with pytest.raises(OutcomeUnknown):
            await raise_incarnation(Delayed(), b"meta/incarnation", incarnation_of, 10)
        assert await new_token(url_of(one)) >> 56 == 2


@pytest.mark.parametrize(
    ("protocol", "snapshot"),
    [("raft", 0), ("raft", 1), ("paxos", 1), pytest.param("zab", 0, marks=pytest.mark.long)],
)
async def test_a_survivors_directory_restores_the_data_with_higher_tokens(tmp_path, protocol, snapshot):
    """P31"""
    async with cluster(tmp_path, "a", "b", "c", timing=PATIENT, protocol=protocol) as three:
        survivor = three.voters["b"].driver
        await three.leader()
        await command("pause", url_of(three), "early")
        if snapshot:
            await survivor.take_snapshot()
        await command("pause", url_of(three), "late")
        await registry.bump(url_of(three))
        before = await new_token(url_of(three))
        await until(lambda: survivor.status().node.revision >= before % 2**56)
        await asyncio.gather(three.kill("a"), three.kill("c"))
        await until(lambda: survivor.leadership.leader is None)
        message = await command("cluster", "remove", "c", *options(three), "--timeout", 0.1, code=2)
        assert "is in use" in await follow(message, tmp_path / "b", *into(tmp_path / "new"), code=2)
    await follow(message, tmp_path / "b", *into(tmp_path / "new"))
    async with cluster(tmp_path / "new", "a") as one:
        assert await new_token(url_of(one)) >> 56 == 2
        for name in ("early", "late"):
            assert "paused" in await command("why", url_of(one), name, code=None)


def directory_with(path, entries, protocol="raft"):
    with (
        closing(open_identity(path, CLUSTER, "a", protocol)) as owner,
        closing(RaftLog(path, owner.disk)) as log,
    ):
        log.load()
        log.persist([DurableRecord(entries=entries)])
    return path


def test_paxos_values_after_a_gap_or_a_replaced_value_are_not_restored(tmp_path):
    slots = [(1, 4, 0), (2, 6, 4), (3, 4, 4), (4, 8, 7), (6, 8, 8)]
    entries = [
        LogEntry(index, term, encode(PutKey(b"%d" % index, b"")), write_tag(8, after))
        for index, term, after in slots
    ]
    backup, machine = read_backup(directory_with(tmp_path, entries, "paxos")), Machine()
    machine.restore(backup.index, backup.state)
    assert [kv.key for kv in machine.query(Range(b"0", b"9")).results[0].kvs] == [b"1", b"2", b"4"]


def test_a_directory_without_data_is_rejected_and_left_unchanged(tmp_path):
    """P55: a voter that has lost its log must not get an empty one."""
    with pytest.raises(InvalidInput, match="a voter's data directory"):
        read_backup(tmp_path)
    assert not list(tmp_path.iterdir())
    with pytest.raises(InvalidInput, match="witness"):
        read_backup(directory_with(tmp_path, [LogEntry(1, 1, None)]))
    shutil.rmtree(tmp_path / "log")
    with pytest.raises(InvalidInput, match="holds no elections"):
        read_backup(tmp_path)
    assert not (tmp_path / "log").exists()


@pytest.mark.parametrize("folder", ["same", "other"])
async def test_tokens_rise_after_a_second_restore_from_an_older_backup(tmp_path, folder):
    """P31: by itself in one folder, and otherwise with the command that `restore` prints."""
    older, newer = tmp_path / folder / "older", tmp_path / "same" / "newer"
    async with cluster(tmp_path, "a") as one:
        for backup in (older, newer):
            backup.parent.mkdir(exist_ok=True)
            await command("cluster", "snapshot", backup, *options(one))
            await registry.bump(url_of(one))
    await command("cluster", "restore", newer, *into(tmp_path / "first"))
    async with cluster(tmp_path / "first", "a") as one:
        before = await new_token(url_of(one))
    note = await command("cluster", "restore", older, *into(tmp_path / "second"))
    async with cluster(tmp_path / "second", "a") as one:
        if folder == "other":
            await follow(note, URL=url_of(one), TOKEN=before)
        assert await new_token(url_of(one)) > before


async def test_a_damaged_record_of_restores_stops_the_restore(tmp_path):
    state = Machine().snapshot()
    taken = {"index": 1, "term": 1, "bytes": len(state), "crc": zlib.crc32(state)}
    write_backup(tmp_path / "backup", CLUSTER, taken, state)
    (tmp_path / "restored.incarnation").write_text("?")
    restore = ("cluster", "restore", tmp_path / "backup", *into(tmp_path))
    assert "tokens could fall" in await command(*restore, code=2)
    (tmp_path / "restored.incarnation").write_text("3")
    await command(*restore)


@pytest.mark.parametrize("variable", ["INCUMBENT_TLS_CA", "INCUMBENT_SECRET_FILE"])
async def test_commands_that_contact_no_node_ignore_the_connection_settings(tmp_path, monkeypatch, variable):
    monkeypatch.setenv(variable, str(tmp_path / "missing"))
    state = Machine().snapshot()
    taken = {"index": 1, "term": 1, "bytes": len(state), "crc": zlib.crc32(state)}
    write_backup(tmp_path / "backup", CLUSTER, taken, state)
    assert "voter: a." in await command("cluster", "restore", tmp_path / "backup", *into(tmp_path))
    (tmp_path / "node.toml").write_text("")
    assert "every client: jobs" in await command(
        "cluster", "rules", tmp_path / "node.toml", "--election", "jobs"
    )


async def rejoin(stack, voters, node, caplog):
    async with asyncio.TaskGroup() as tasks:
        opening = tasks.create_task(stack.enter_async_context(opened(embedded(voters, node))))
        message = await logged(caplog, f"cluster replace {node}=")
        assert not opening.done()
        await follow(message)
    voter = opening.result().voter
    await until(lambda: voter.me in voter.status().voters)
    return voter


async def test_an_embedded_voter_with_a_wiped_disk_rejoins_with_its_usual_url(tmp_path, caplog):
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three:
        await three.stop("c")
        shutil.rmtree(tmp_path / "c")
        async with AsyncExitStack() as stack:
            await rejoin(stack, three, "c", caplog)
        await three.stop("b")
        async with opened(embedded(three, "c")):
            assert await new_token(url_of(three))


@pytest.mark.long
async def test_embedded_voters_rejoin_a_restored_survivor_with_their_usual_urls(tmp_path, caplog):
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three:
        before = await new_token(url_of(three))
    three.path = tmp_path / "new"
    await command("cluster", "restore", tmp_path / "a", *into(three.path))
    async with opened(embedded(three, "a")), AsyncExitStack() as stack:
        await rejoin(stack, three, "b", caplog)
        assert len((await rejoin(stack, three, "c", caplog)).status().voters) == 3
        assert await new_token(url_of(three)) > before


async def test_wiped_embedded_voters_that_nobody_replaces_form_nothing_and_fail(tmp_path, monkeypatch):
    """P55"""
    monkeypatch.setattr("incumbent.engines.cluster.REPLACE_WAIT_S", 0.3)
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three:
        await three.stop("b", "c")
        three.path = tmp_path / "new"
        starts = [registry.connect(embedded(three, node)) for node in "bc"]
        assert (
            list(map(type, await asyncio.gather(*starts, return_exceptions=True))) == [IdentityMismatch] * 2
        )


async def test_voters_that_all_restart_without_peers_elect_a_leader(tmp_path, caplog):
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three:
        await three.stop()
        without_peers(three)
        await three.start()
        assert await new_token(url_of(three))
        await three.stop("c")
        assert "has no address" not in caplog.text
        (tmp_path / "c" / "addresses.json").unlink()
        await three.stop()
        three.timing = PATIENT
        await three.start("c")
        assert "has no address of a, b: set peers" in caplog.text
