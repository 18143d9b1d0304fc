"""Each test causes a message, and runs the command that it recommends. `advice.py` lists these and the other ones."""

import asyncio
import shutil
import sys
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

import incumbent
from incumbent.cli import main
from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.errors import (
    EngineUnavailable,
    IdentityMismatch,
    IncumbentError,
    InvalidInput,
    Overloaded,
    Unsupported,
)
from incumbent.kv.api import PutKey
from incumbent.net.address import show_address
from incumbent.net.security import ConnectionSecurity
from incumbent.net.tls import TlsFiles
from incumbent.node.api import RequestDone, RequestUnknown
from incumbent.node.limits import Limits
from incumbent.recipes import Schedule, Semaphore
from incumbent.recipes.sequence import Sequence
from incumbent.run.entries import read_entries
from incumbent.voter.client.operator import OperatorConnection
from incumbent.voter.transport.operator_frames import Initialize
from incumbent.voter.voter import Voter
from tests.cli.operating import command, follow, new_token
from tests.engines.cluster.test_recovery import into, logged, options, url_of, without_peers
from tests.engines.leading import lead, opened
from tests.engines.records.test_engine import simulated
from tests.engines.records.test_recovery import next_token
from tests.net.ports import free_addresses
from tests.recipes.partition_logs.nodes import running
from tests.recipes.standby.replicas import steady
from tests.releases import processes
from tests.releases.processes import background
from tests.run.test_lost_runs import HOUR, invocation
from tests.servers.mysql import REPLICA, mysql
from tests.servers.zookeeper import zookeeper
from tests.voter.cluster import CLUSTER, STEADY, Cluster, cluster, until

pytestmark = pytest.mark.slow


@pytest.fixture
def url(tmp_path):
    return f"local://{tmp_path}/engine"


@pytest.fixture
async def client(url):
    async with incumbent.connect(url, ttl=30, guardian=False) as connected:
        yield connected


@pytest.fixture
async def one(tmp_path):
    async with cluster(tmp_path, "a") as voters:
        yield voters


async def token(client, name="e", **options):
    async with client.election(name, candidate="web", **options).campaign() as term:
        return term.token


async def why(url, text):
    async with asyncio.timeout(20):
        while text not in (output := await command("why", url, "e", code=None)):
            await asyncio.sleep(0.02)
    return next(line for line in output.splitlines() if text in line)


def named(voters, name):
    return f"{name}={show_address(voters.addresses[name])}"


@pytest.mark.parametrize("printed_by", ["pause", "why"])
async def test_resume_ends_a_pause(url, client, printed_by):
    message = await command("pause", url, "e")
    await follow(message if printed_by == "pause" else await why(url, "paused"), url, "e")
    assert await token(client)


@pytest.mark.parametrize("printed_by", ["pause", "why"])
async def test_resign_stops_the_jobs_of_a_paused_schedule(url, client, printed_by):
    ticks = asyncio.Queue()
    async with background(Schedule(client, "s", every=0.1).run(lambda tick, _: ticks.put(tick))):
        await ticks.get()
        message = await command("pause", url, "schedule/s")
        assert "keeps running its jobs" in message
        assert "paused, but the leader still runs jobs" in await command("list", url)
        if printed_by == "pause":
            await follow(message, URL=url)
        else:
            await follow(await command("why", url, "schedule/s"), url, "schedule/s")
        runs = ticks.qsize()
        await asyncio.sleep(0.5)
        assert ticks.qsize() == runs
        await command("resume", url, "schedule/s")
        await until(lambda: ticks.qsize() > runs)


async def test_history_shows_the_gap_in_which_a_run_was_skipped(url, client):
    now = [50.0]
    schedule = Schedule(client, "s", every=100, missed="skip", wall=lambda: now[0])
    operations = client.election("schedule/s").operations
    async with background(schedule.run(AsyncMock())):
        await processes.until(schedule.last)
    now[0] = 150.0
    async with background(schedule.run(AsyncMock())):
        await processes.until(lambda: is_skipped(operations))
        assert "the run for 1970-01-01T00:01:40Z was skipped" in await command("list", url)
        history = await follow(await command("why", url, "schedule/s"), url, "schedule/s")
    assert len(history.splitlines()) == 2


async def is_skipped(operations):
    return [job.outcome for job in await operations.jobs()] == ["skipped"]


async def test_undrain_lets_a_candidate_lead(url, client):
    await command("drain", url, "e", "web", code=None)
    await follow(await why(url, "undrain` for it"), url, "e", "web")
    assert await token(client)
    await command("drain", url, "e", "web", code=None)
    async with asyncio.TaskGroup() as tasks:
        leading = tasks.create_task(token(client))
        await follow(await why(url, "undrain` for web"), url, "e", "web")
    assert leading.result()


@pytest.mark.parametrize("reason", ["maintenance", "faulty"])
async def test_why_describes_the_election_after_an_eviction(url, client, caplog, reason):
    async def leader():
        with pytest.raises(incumbent.LeadershipLost):
            async with client.election("e", candidate="web").campaign():
                await asyncio.Event().wait()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(leader())
        await why(url, "web leads")
        await command("evict", url, "e", "web", "--reason", reason)
    assert "candidates" in await follow(await logged(caplog, "evicted it"), url, "e", code=None)


@pytest.mark.long
async def test_why_names_the_leader_that_has_not_obeyed(url, client):
    async def leader():
        with suppress(incumbent.LeadershipLost):
            async with client.election("e", candidate="web").campaign():
                while not done.is_set():
                    with suppress(asyncio.CancelledError):
                        await done.wait()

    done = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(leader())
        try:
            await why(url, "web leads")
            message = await command("resign", url, "e", code=2)
            assert "web" in await follow(message, url, "e", code=None)
        finally:
            done.set()


async def test_why_names_the_holder_that_blocks_a_cron_job(url, client, caplog, monkeypatch):
    monkeypatch.setattr("incumbent.run.once_per.WINNER_S_MAX", 1.0)
    async with client.election("job", candidate="manual").campaign():
        await invocation(client, HOUR).report_if_lost()
        assert "manual" in await follow(caplog.text, url, "job")


async def test_doctor_shows_a_missing_guarantee(one):
    with pytest.raises(Unsupported) as raised:
        await registry.connect(url_of(one), require=["detects_process_death"])
    assert "detects_process_death" in await follow(raised.value, URL=url_of(one))


@pytest.mark.long
async def test_doctor_shows_the_limits_of_zookeeper(tmp_path):
    with zookeeper(tmp_path) as server:
        url = f"zookeeper://{server.hosts}"
        async with opened(url) as engine:
            with pytest.raises(InvalidInput) as raised:
                await engine.open_session(100, "too long")
        assert " to 10 s\n" in await follow(raised.value, url)


@pytest.mark.linux
@pytest.mark.parametrize("words", [["", "--", "true"], ["e"]])
async def test_run_works_in_the_form_that_its_error_shows(url, words):
    async def run(*words):
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "incumbent", "run", *words, stderr=asyncio.subprocess.PIPE
        )
        return (await process.communicate())[1].decode(), process.returncode

    form = (await run(url, *words))[0].partition("incumbent run ")[2].split()
    values = {"URL": url, "ELECTION": "e", "COMMAND": "true"}
    assert (await run(*(values.get(word, word) for word in form)))[1] == 0


async def test_certificates_creates_a_node_certificate(tmp_path):
    files = TlsFiles(tmp_path / "a.pem", tmp_path / "a.key", tmp_path / "ca.pem")
    await command("certificates", tmp_path, "--client", "a")
    with pytest.raises(IncumbentError, match="not a node certificate") as raised:
        ConnectionSecurity(files, is_node=True)
    await follow(raised.value, "a", tmp_path)
    ConnectionSecurity(files, is_node=True)


async def test_remove_restores_the_spare_replica_of_partitions(tmp_path, url):
    async with running(tmp_path) as nodes:
        await nodes.in_sync("a", "b", "c")
        await nodes.stop("c")
        await nodes.in_sync("a", "b")
        message = await command("status", url, "lines")
        nodes.start("d")
        await nodes.until(lambda: "d" in nodes.table().nodes)
        await follow(message, url, "lines", "c")
        await nodes.in_sync("a", "b", "d")
        assert "one more failure" not in await command("status", url, "lines")


async def test_bump_gives_a_sequence_more_numbers(one):
    async def number():
        async with client.election("e").campaign() as term:
            return await Sequence(client, "e", "ids", use_clock=False).next(term)

    async with opened(url_of(one)) as engine, incumbent.connect(url_of(one), guardian=False) as client:
        await engine.write_cells(
            "e", [CellWrite("incumbent-sequence/ids", b"%d 0" % (2**56 - 5), None)], None
        )
        with pytest.raises(Unsupported) as raised:
            await number()
        await follow(raised.value, url_of(one))
        assert await number() > 2**56


async def rebuild(one):
    await one.stop()
    shutil.rmtree(one.path / "a")
    await one.start()


async def test_bump_makes_tokens_rise_after_check_has_found_a_fall(one, tmp_path):
    async def record(url):
        async with incumbent.connect(url, guardian=False) as client:
            return await token(client, listener=recorder)

    recorder = incumbent.Recorder(tmp_path / "history")
    before = [await record(url_of(one)) for _ in range(3)]
    await rebuild(one)
    await record(f"{url_of(one)}?cluster={CLUSTER}")  # this process remembers no token of that URL
    await follow(await command("check", tmp_path / "history", code=1), URL=url_of(one), TOKEN=max(before))
    assert await record(url_of(one)) > max(before)


async def test_bump_lets_an_observer_see_leaders_again(one, caplog):
    async def observe():
        async for sighting in observer.election("e").observe():
            seen.append(getattr(sighting, "token", None))  # noqa: PERF401  - read while the loop runs

    async def lead_until(condition):
        async with (
            incumbent.connect(f"{url_of(one)}?{next(spellings)}", guardian=False) as client,
            client.election("e").campaign() as term,
        ):
            await until(lambda: condition(term.token), 30)

    seen, spellings = [], iter(["insecure=0", "insecure=1", f"cluster={CLUSTER}"])
    async with incumbent.connect(url_of(one), guardian=False) as observer, asyncio.TaskGroup() as tasks:
        observing = tasks.create_task(observe())
        await new_token(url_of(one))
        await lead_until(seen.__contains__)
        highest = max(filter(None, seen))
        await rebuild(one)
        await lead_until(lambda _: "the token fell" in caplog.text)
        await follow(await logged(caplog, "the token fell"), URL=url_of(one), TOKEN=highest)
        await lead_until(seen.__contains__)
        observing.cancel()


async def test_prune_makes_room_in_a_full_cluster(tmp_path):
    async with cluster(tmp_path, "a", limits=Limits(stored_bytes_max=4096)) as one:
        async with incumbent.connect(url_of(one), guardian=False) as client:
            for number in range(5):
                await token(client, f"unused-{number}")
        async with one.client() as writer:
            with pytest.raises(Overloaded) as raised:
                await writer.submit(PutKey(b"k", bytes(2500)), timeout=10)
            await follow(raised.value, url_of(one), DURATION=0)
            await writer.submit(PutKey(b"k", bytes(2500)), timeout=10)


async def test_snapshot_creates_a_file_that_restore_accepts(one, tmp_path):
    message = await command("cluster", "restore", __file__, *into(tmp_path / "new"), code=2)
    await follow(message, tmp_path / "backup", *options(one))
    await command("cluster", "restore", tmp_path / "backup", *into(tmp_path / "new"))


@pytest.mark.parametrize("printed_by", ["node", "operator", "init"])
async def test_init_forms_a_cluster_of_a_waiting_node(tmp_path, caplog, printed_by):
    caplog.set_level("INFO")
    one = Cluster(tmp_path, "a")
    without_peers(one)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(one.stop)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(one.start())
            message = await logged(caplog, "is waiting")
            if printed_by == "operator":
                message = await command("cluster", "promote", "a", *options(one), "--timeout", 0.01, code=2)
            elif printed_by == "init":
                async with OperatorConnection.dial(CLUSTER, one.addresses["a"]) as connection:
                    message = (await connection.ask(Initialize(("a.000000000000",), (), ()))).problem
            await follow(message, named(one, "a"), "--cluster", CLUSTER)
        assert await new_token(url_of(one))


@pytest.mark.parametrize(("node", "verb"), [("c", "replace"), ("d", "add")])
async def test_add_or_replace_admits_a_rejected_node(tmp_path, caplog, node, verb):
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as voters:
        await voters.stop("c")
        voters.path, voters.addresses = tmp_path / "new", free_addresses(node) | voters.addresses
        with pytest.raises(IdentityMismatch) as raised:
            await voters.start(node)
        caplog.set_level("INFO")
        without_peers(voters)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(voters.start(node))
            await logged(caplog, f"`incumbent cluster {verb}` {'to' if verb == 'add' else 'if'}")
            await follow(raised.value, named(voters, node), *options(voters))
        assert voters.voters[node].me in voters.voters["a"].driver.summary().membership.everyone


async def test_cluster_changes_the_voters_where_peers_cannot(tmp_path):
    async with cluster(tmp_path, "a", "b", "c", timing=STEADY) as three:
        await three.stop("b")
        fewer = replace(three.config("b"), peers={name: three.addresses[name] for name in "ab"})
        with pytest.raises(InvalidInput) as raised:
            async with Voter.open(fewer):
                pass
        await three.start("b")
        assert "voters: a, b\n" in await follow(raised.value, "remove", "c", *options(three))


@pytest.mark.parametrize(
    "trouble", ["not one of", "not valid", "disconnected", "leader changed", "not finished"]
)
async def test_status_shows_the_members_after_a_change_went_wrong(one, monkeypatch, trouble):
    voter = one.voters["a"]
    change = voter.driver.change_membership

    async def troubled(wanted):
        if trouble == "disconnected":
            for connection in list(voter._network._connections):
                connection.abort()
        if trouble == "not finished":
            return RequestDone(None)
        return RequestUnknown() if trouble == "leader changed" else await change(wanted)

    monkeypatch.setattr(voter.driver, "change_membership", troubled)
    node = "typo" if trouble == "not one of" else "a"
    message = await command("cluster", "demote", node, *options(one), "--timeout", 1, code=2)
    assert trouble in message
    assert "a     voter  leader" in await follow(message, *options(one))


async def test_digest_shows_where_the_nodes_disagree(one):
    one.voters["a"].driver._node._digests.split = 20
    async with one.client() as writer:
        with pytest.raises(IncumbentError) as raised:
            await writer.submit(PutKey(b"k", b""), timeout=1)
    assert "NO MAJORITY at 20" in await follow(raised.value, *options(one))


@pytest.mark.linux
async def test_the_help_of_run_describes_an_option_that_a_file_gets_wrong(tmp_path, capsys):
    (tmp_path / "run.toml").write_text('[elections.e]\ncommand = ["true"]\npriority = "high"\n')
    with pytest.raises(InvalidInput) as raised:
        read_entries(str(tmp_path / "run.toml"))
    with pytest.raises(SystemExit, match="0"):
        main(str(raised.value).split("`")[1].split()[1:])
    assert "--priority" in capsys.readouterr().out


async def test_bump_lets_a_standby_lead_on_an_engine_with_lower_tokens(tmp_path, url, caplog):
    await registry.bump(url, above=1)
    async with steady(tmp_path, "a") as replicas:
        await replicas.send(b"7")
        await replicas.stop_all()
        lower = f"local://{tmp_path}/lower"
        replicas.connect = lambda _: incumbent.connect(lower, ttl=2)
        replicas.start("a")
        message = await logged(caplog, "engine bump")
        assert "--above" in await command("engine", "bump", lower, code=2)
        await follow(message, URL=lower, TOKEN=await new_token(url))
        assert await replicas.send(b"1") == 8


async def test_prune_names_the_options_that_remove_a_leftover_semaphore(url, client, caplog, monkeypatch):
    monkeypatch.setattr("incumbent.recipes.idle_semaphores.KEPT_MAX", 0)
    monkeypatch.setattr(
        "incumbent.recipes.idle_semaphores.prune_one", AsyncMock(side_effect=Unsupported("no"))
    )
    async with Semaphore(client, "s", 2).hold():
        pass
    assert "removed semaphore/s" in await follow(await logged(caplog, "unused semaphores"), url)


@pytest.mark.long
async def test_bump_lets_a_mysql_primary_lead_although_it_replicates():
    with mysql(replica=True, performance_schema="ON") as server:
        server.grant("monitor", "ALL")
        server.grant("monitor", "SELECT", "performance_schema.*")
        server.until_replicated()
        server.ask("SET GLOBAL read_only = OFF", name=REPLICA)
        url = server.url(REPLICA, user="monitor")
        with pytest.raises(EngineUnavailable, match="also replicates") as raised:
            await new_token(url)
        await follow(raised.value, URL=url)
        assert await new_token(url)


@simulated
async def test_bump_lets_a_client_return_to_a_former_primary(world):
    world.follows_promotions = True
    engine, former = world.engine(), world.server
    await lead(engine, ttl=1)
    world.promote(former.records)
    before = await next_token(engine)
    world.server = engine.store.raw.server = former
    with pytest.raises(EngineUnavailable, match="repeat `incumbent engine bump"):
        await lead(engine)
    await world.engine().store.bump()
    assert await next_token(engine, "returned") > before
