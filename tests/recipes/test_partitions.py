"""Nodes with partitions of their own: each partition has one leader in an epoch, whoever is killed, cut off or back."""

import asyncio
from contextlib import AsyncExitStack, aclosing

import msgspec
import pytest

from incumbent.errors import InvalidInput, MemberGone, NotOwner
from incumbent.recipes.partitions import Partitions
from tests.leadership.lab import TTL_S, Lab, cut, mend, until
from tests.sim.loop import simulate

ALL = range(12)


def partitions_of(cluster, name, **options):
    return Partitions(cluster, "orders", **{"node": name, "partitions": 12, **options})


def led_by(nodes, partition):
    """Who may serve the partition now, with its epoch."""
    found = []
    for node in nodes:
        epoch = node.table.at(partition).epoch
        try:
            node.check(partition, epoch)
        except NotOwner:
            continue
        found.append((node, epoch))
    return found


async def three(lab, stack, engines=(None, None, None)):
    nodes = []
    for name, engine in zip("abc", engines, strict=True):
        cluster = await stack.enter_async_context(lab.connect(engine))
        nodes.append(partitions_of(cluster, name, address=f"{name}:1"))
        await stack.enter_async_context(nodes[-1].join())
    await until(lambda: all(node.table.groups for node in nodes))
    return nodes


async def take(node, told):
    """A program that takes its changes."""
    async with aclosing(node.changes()) as changes:
        async for change in changes:
            for partition in change.partitions:
                told[partition] = change


def test_a_node_that_is_cut_off_stops_then_others_lead_and_it_leads_again_when_reported():
    """P60. P63. P65."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with AsyncExitStack() as stack:
            nodes = await three(lab, stack, (engine, None, None))
            a, b, c = nodes
            told = [{}, {}, {}]
            tasks = [asyncio.ensure_future(take(*one)) for one in zip(nodes, told, strict=True)]
            assert [len(led_by(nodes, partition)) for partition in ALL] == [1] * 12
            mine = next(partition for partition in ALL if led_by(nodes, partition)[0][0] is a)
            await until(lambda: told[0].get(mine) and told[0][mine].leads)
            epoch = a.table.at(mine).epoch
            former = a.id

            cut(engine)
            began = lab.now_s
            while not (now := led_by(nodes, mine)) or now[0][0] is a:
                assert len(now) < 2
                assert lab.now_s < began + 3 * TTL_S
                await asyncio.sleep(0.01)
            await until(lambda: not told[0][mine].leads)  # heard without the engine
            assert now[0][1] > epoch
            mend(engine)
            await until(lambda: a.id not in ("", former) and a.table.version == b.table.version)
            assert "a" not in b.table.at(mine).in_sync
            leader = now[0][0]
            await leader.report(former, in_sync=True, epoch=now[0][1])  # the process that is over
            assert "a" not in leader.table.at(mine).in_sync
            for node in (b, c):
                await node.report(a.id, in_sync=True, epoch=node.table.version)
            await until(lambda: all("a" in b.table.at(partition).in_sync for partition in ALL))
            await until(lambda: told[0][mine].leads and led_by([a], mine))
            with pytest.raises(NotOwner) as refused:
                a.check(mine, epoch)  # the former epoch
            assert refused.value.epoch > epoch
            for task in tasks:
                task.cancel()

    simulate(story, seed=1)


def test_a_node_that_is_back_before_anybody_noticed_needs_a_new_epoch():
    """P62."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with AsyncExitStack() as stack:
            a, b, c = await three(lab, stack, (engine, None, None))
            epoch = a.table.at(0).epoch
            assert led_by([a, b, c], 0) == [(a, epoch)]
            with pytest.raises(NotOwner) as told:
                b.check(0, epoch)
            assert (told.value.address, told.value.epoch) == ("a:1", epoch)
            cut(engine)  # the coordinator too: so nobody changes the table for a while
            cluster = await stack.enter_async_context(lab.connect())
            back = partitions_of(cluster, "a", address="a:1")
            await stack.enter_async_context(back.join())
            await until(lambda: back.table.groups)
            assert back.table.at(0).leader == "a"
            assert led_by([back], 0) == []
            await until(lambda: led_by([b, c], 0))
            assert led_by([a, back], 0) == []
            assert b.table.at(0).epoch > epoch
            await asyncio.sleep(
                2 * TTL_S
            )  # the end of the former session does not hit the process that is back
            assert back.table.nodes["a"].id == back.id != ""
            await led_by([b, c], 0)[0][0].report(back.id, in_sync=True, epoch=b.table.version)
            assert "a" in b.table.at(0).in_sync

    simulate(story, seed=5)


def test_a_node_says_that_it_waits_for_others(caplog):
    async def story(sim):
        async with Lab(sim).connect() as cluster, partitions_of(cluster, "a").join():
            await asyncio.sleep(9 * TTL_S)
            assert caplog.text.count("1 of the 3") == 1

    with caplog.at_level("WARNING", "incumbent"):
        simulate(story, seed=11)


def test_a_machine_that_was_replaced_gets_nothing_when_it_is_switched_on_again(caplog):
    """P63: its name belongs to the one that took its place, for as long as that one lives."""

    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            cluster = await stack.enter_async_context(lab.connect())
            old = partitions_of(cluster, "a", address="a:2", disk="old")
            async with AsyncExitStack() as life:
                a, *_ = await three(lab, life)
                before = a.table
                async with old.join():
                    await asyncio.sleep(8 * TTL_S)
                    assert a.table == old.table == before
                    assert caplog.text.count("running as a;") == 1
                    assert "nodes have joined" not in caplog.text
                    with pytest.raises(NotOwner):
                        old.check(0, old.table.at(0).epoch)
            async with old.join():
                await old.until_named()

    with caplog.at_level("WARNING", "incumbent"):
        simulate(story, seed=10)


def test_a_second_node_with_only_the_same_name_waits_until_the_first_has_crashed(caplog):
    """P63: without `disk` and `address`, nothing shows that it has the first one's data."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as one, lab.connect() as two:
            first, second = (partitions_of(each, "a", replicas=1, minimum=1) for each in (one, two))
            async with first.join():
                await until(lambda: led_by([first], 0))
                before = led_by([first], 0)
                async with second.join():
                    await asyncio.sleep(3 * TTL_S)
                    assert led_by([first, second], 0) == before
                    assert caplog.text.count("running as a;") == 1
                    cut(engine)
                    await until(lambda: led_by([second], 0))
                    assert led_by([first], 0) == []

    simulate(story, seed=12)


def test_a_node_that_slept_wakes_to_the_newest_table():
    """P62: many tables were written meanwhile, and only the last one is kept. Until the node has that one it leads nothing."""

    async def story(sim):
        lab = Lab(sim)
        engine = lab.engine()
        async with AsyncExitStack() as stack:
            a, b, c = await three(lab, stack, (engine, None, None))
            told, written = {}, []

            async def write_down():
                async with aclosing(b.tables()) as tables:
                    async for table in tables:
                        written.append(table)  # noqa: PERF401  - it never ends

            tasks = [asyncio.ensure_future(one) for one in (take(a, told), write_down())]
            await until(lambda: len(told) == 12 and written)
            slept = a.table
            cut(engine)
            await until(lambda: not any(led_by([a], partition) for partition in ALL))
            await until(lambda: not b.table.leads("a"))
            for turn in range(10):
                for leader, follower in ((b, c), (c, b)):
                    led = [partition for partition in ALL if led_by([leader], partition)]
                    await leader.report(
                        follower.id,
                        in_sync=bool(turn % 2),
                        epoch=leader.table.version,
                        partitions=led[turn % 2 :],
                    )
            newest = b.table
            assert newest.version >= slept.version + 10
            mend(engine)
            while a.table.version < newest.version:
                assert a.table == slept
                assert not any(led_by([a], partition) for partition in ALL)
                await asyncio.sleep(0.02)
            await until(lambda: a.id and a.table.nodes["a"].id == a.id)
            await until(lambda: all(told[partition].state == a.table.at(partition) for partition in ALL))
            assert a.table in written
            assert not a.table.leads("a")
            for task in tasks:
                task.cancel()

    simulate(story, seed=8)


def test_the_coordinator_and_its_partitions_are_taken_over():
    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            async with AsyncExitStack() as first:
                cluster = await first.enter_async_context(lab.connect())
                a = partitions_of(cluster, "a")
                await first.enter_async_context(a.join())
                others = []
                for name in "bc":
                    cluster = await stack.enter_async_context(lab.connect())
                    others.append(partitions_of(cluster, name))
                    await stack.enter_async_context(others[-1].join())
                await until(lambda: a.table.groups)
            await until(lambda: all(len(led_by(others, partition)) == 1 for partition in ALL))

    simulate(story, seed=2)


def test_a_leader_that_may_lack_records_is_allowed_and_logged(caplog):
    """P60."""

    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            one, two = [await stack.enter_async_context(lab.connect()) for _ in "ab"]
            rules = {"partitions": 5, "replicas": 2, "minimum": 1}
            a, b = partitions_of(one, "a", **rules), partitions_of(two, "b", **rules)
            async with a.join():
                async with b.join():
                    await until(lambda: a.table.groups and b.table.groups)
                await until(lambda: all(led_by([a], partition) for partition in range(5)))
            async with b.join():
                await until(lambda: b.table.at(0).leader == "")
                assert b.table.at(0).eligible.keys() == {"a"}
            assert "may be lost" not in caplog.text
            forced = partitions_of(two, "b", unclean=True, **rules)
            async with forced.join():
                await until(lambda: all(led_by([forced], partition) for partition in range(5)))
                assert forced.table.forced == 5
            assert "may be lost in 5 partitions" in caplog.text

    with caplog.at_level("WARNING", "incumbent"):
        simulate(story, seed=6)


def test_changes_go_on_after_the_block_and_report_the_loss():
    async def story(sim):
        async with Lab(sim).connect() as cluster:
            told = {}
            node = partitions_of(cluster, "a", replicas=1, minimum=1)
            async with node.join():
                task = asyncio.ensure_future(take(node, told))
                await until(lambda: len(told) == 12 and all(change.leads for change in told.values()))
            await until(lambda: not any(change.leads for change in told.values()))
            with pytest.raises(MemberGone):
                await node.drain()
            task.cancel()

    simulate(story, seed=7)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_chance_cuts_processes_off_and_starts_them_twice(seed):
    """P60. P62."""

    async def story(sim):
        lab = Lab(sim)
        nodes, engines, tasks, now = [], {}, [], {}

        async def welcome(node, name):
            """A leader that finds each follower caught up at once."""
            async with aclosing(node.tables()) as tables:
                async for table in tables:
                    led = [partition for partition in ALL if table.at(partition).leader == name]
                    behind = {
                        other
                        for one in led
                        for other in table.replicas(one)
                        if other not in table.at(one).in_sync
                    }
                    for other in sorted(behind):
                        if (known := table.nodes[other]).id:
                            await node.report(known.id, in_sync=True, epoch=table.version)

        async def start(stack, name):
            engines[name] = lab.engine()
            now[name] = node = partitions_of(
                await stack.enter_async_context(lab.connect(engines[name])), name
            )
            await stack.enter_async_context(node.join())
            nodes.append(node)
            tasks.extend(asyncio.ensure_future(one) for one in (take(node, {}), welcome(node, name)))

        async with AsyncExitStack() as stack:
            for name in "abcd":
                await start(stack, name)
            for _ in range(10):
                name = sim.rng.choice("abcd")
                cut(engines[name])
                if sim.rng.random() < 0.5:
                    await start(stack, name)  # the former process runs on, cut off for good
                until_s = lab.now_s + sim.rng.uniform(0.1, 2 * TTL_S)
                while lab.now_s < until_s:
                    for partition in ALL:
                        epochs = [epoch for _, epoch in led_by(nodes, partition)]
                        assert len(epochs) == len(set(epochs)), "two leaders in one epoch"
                    await asyncio.sleep(0.05)
                mend(engines[name])
            await until(lambda: all(len(led_by(now.values(), partition)) == 1 for partition in ALL))
            await until(lambda: all(len(now["a"].table.at(partition).in_sync) == 3 for partition in ALL))
            for task in tasks:
                task.cancel()

    simulate(story, seed=seed)


def test_a_table_that_another_node_sends_counts_if_it_names_this_process():
    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            a, _, _ = await three(lab, stack)
            newer = msgspec.structs.replace(a.table, version=a.table.version + 1)
            other = msgspec.structs.replace(newer, nodes={**newer.nodes, "a": newer.nodes["b"]})
            for table, is_taken in ((other, False), (newer, True)):
                a.hear(table)
                assert (a.table is table) == is_taken

    simulate(story, seed=3)


def test_a_node_drains():
    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            nodes = await three(lab, stack)
            tasks = [asyncio.ensure_future(take(node, {})) for node in nodes]
            await nodes[0].drain()
            await until(lambda: all(led_by(nodes, partition) for partition in ALL))  # the leader knows it
            assert {led_by(nodes, partition)[0][0] for partition in ALL} == set(nodes[1:])
            for task in tasks:
                task.cancel()

    simulate(story, seed=3)


def test_other_rules_than_those_of_the_table_are_refused():
    async def story(sim):
        async with Lab(sim).connect() as cluster:
            async with partitions_of(cluster, "a").join():
                pass
            for wrong in ({"partitions": 13}, {"minimum": 1}, {"replicas": 2}):
                with pytest.raises(InvalidInput, match=next(iter(wrong))):
                    async with partitions_of(cluster, "a", **wrong).join():
                        pass
            with pytest.raises(InvalidInput, match="node"):
                partitions_of(cluster, "a" * 65)
            async with (node := partitions_of(cluster, "a")).join():
                with pytest.raises(InvalidInput, match="partitions"):
                    await node.report("b", in_sync=True, epoch=1, partitions=[12])

    simulate(story, seed=4)


def test_a_node_that_never_comes_back_is_given_up():
    async def story(sim):
        lab = Lab(sim)
        async with AsyncExitStack() as stack:
            a, b, _ = nodes = await three(lab, stack)
            with pytest.raises(InvalidInput, match="start another node first"):
                await a.remove("b")
            cluster = await stack.enter_async_context(lab.connect())
            async with partitions_of(cluster, "d").join():
                await until(lambda: any("d" in a.table.replicas(partition) for partition in ALL))
                with pytest.raises(InvalidInput, match="^node: d is running"):
                    await a.remove("d")
            await until(lambda: a.table.nodes["d"].id == "")
            await a.remove("d")
            await until(lambda: all("d" not in node.table.nodes for node in nodes))
            assert all(set(b.table.replicas(partition)) == set("abc") for partition in ALL)

    simulate(story, seed=9)
