"""The behaviour of a share, in virtual time."""

import asyncio
import inspect
from collections import Counter
from functools import partial
from itertools import pairwise

import pytest

from incumbent.errors import InvalidInput, LeadershipLost, LockTaken
from incumbent.recipes import Share
from tests.leadership.lab import TTL_S, cut, mend, until
from tests.recipes.share.simulated import numbered, team_of, under_partitions
from tests.sim.loop import simulate

KEYS = numbered(0, 12)


def with_team(test):
    """Run an async test in virtual time. Its first argument is a `ShareTeam`, and the others are fixtures."""

    def run(**fixtures):
        async def story(sim):
            async with team_of(sim, KEYS) as team:
                await test(team, **fixtures)

        simulate(story)

    run.__signature__ = inspect.signature(partial(test, None))
    return run


async def idle(key, term):
    await term.wait_handover()


async def slow_to_finish(key, term):
    await term.wait_handover()
    await asyncio.sleep(3)
    term.check()


async def never_finishes(key, term):
    await asyncio.Event().wait()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_no_key_has_two_owners_and_items_stay_in_order_under_partitions(seed):
    seen = simulate(under_partitions, seed=seed)
    assert seen["cut"]
    assert seen["terms"] > 20


@with_team
async def test_a_new_worker_only_interrupts_the_keys_that_move(team):
    team.start("a", idle)
    team.start("b", idle)
    before = await team.settle()
    team.calls.clear()
    team.start("c", idle)
    after = await team.settle()
    moved = {key for key in KEYS if before[key] != after[key]}
    assert team.calls.keys() == moved
    assert set(after.values()) == set("abc")
    assert max(team.pauses[key][-1] for key in moved) < 0.1


@pytest.mark.slow
@with_team
async def test_keys_move_although_the_server_is_too_slow_to_read_them_all_in_one_timeout(team):
    server = asyncio.Lock()
    requests = set()

    async def serve():
        async with server:
            await asyncio.sleep(0.1)

    async def queue_reads(method):
        """Like a real server, it still handles a request whose client has given up."""
        if method == "roster":
            request = asyncio.create_task(serve())
            requests.add(request)
            await asyncio.shield(request)

    team.keys = numbered(0, 400)
    first = team.start("a", idle)
    await team.settle()
    first.engine.on_request = queue_reads
    team.start("b", idle)
    await team.settle(60)
    for request in requests:
        request.cancel()
    assert team.loads.total() == 400
    assert team.loads["a"] <= 230


@with_team
async def test_work_gets_the_grace_period_before_its_key_moves(team, caplog):
    team.start("a", slow_to_finish)
    await team.settle()
    team.start("b", idle)
    await team.settle(2.5)
    assert team.loads == {"a": 12}
    await team.settle(2)
    assert team.loads["b"]
    assert not caplog.text


@with_team
async def test_work_that_ignores_the_request_is_cancelled_after_the_grace_period(team, caplog):
    team.start("a", never_finishes)
    await team.settle()
    team.start("b", idle)
    await team.settle(7.5)
    assert team.loads == {"a": 12}
    await team.settle(2)
    assert team.loads["b"]
    assert "has not finished within 8 s" in caplog.text


@with_team
async def test_a_cancelled_worker_lets_its_work_finish_while_the_successors_wait(team, caplog):
    leaving = team.start("a", slow_to_finish)
    team.start("b", idle)
    await team.settle()
    began_s = team.lab.now_s
    await leaving.stop()
    assert 3 <= team.lab.now_s - began_s < 3.5
    await team.settle(0.01)
    assert team.loads == {"b": 12}
    assert not caplog.text


@with_team
async def test_a_lost_workers_keys_work_again_after_one_ttl_and_a_second(team):
    for name in "abc":
        team.start(name, idle)
    before = await team.settle()
    cut(team.workers["c"].engine)
    await team.settle(TTL_S + 1.1)
    assert team.loads["a"] + team.loads["b"] == 12
    mend(team.workers["c"].engine)
    assert await team.settle() == before


@with_team
async def test_a_worker_uses_one_session(team):
    team.start("a", idle)
    team.start("b", idle, fenced=True, ttl=9)
    await team.settle()
    assert len(team.lab.store.sessions) == 2


@with_team
async def test_keys_come_and_go_and_the_last_list_outlasts_an_error(team, caplog):
    team.start("a", idle)
    team.start("b", idle)
    await team.settle()
    team.keys = numbered(3, 14)
    before = await team.settle()
    assert before.keys() == set(team.keys)
    for team.keys in OSError("down"), asyncio.CancelledError(), None, [1], numbered(0, 2001):
        assert await team.settle() == before
        assert "can't be read on 2 workers" in (await team.why())["stale_keys"]
    assert "the last list stays" in caplog.text
    team.keys = []
    assert await team.settle() == {}
    assert (await team.why()).keys() == {"leads"}


@with_team
async def test_a_worker_without_a_list_takes_no_keys(team):
    team.start("a", idle)
    late = team.start("b", idle, keys=OSError("down"))
    await team.settle()
    assert team.loads == {"a": 12}
    late.keys = None
    await team.settle()
    assert team.loads["b"]


@with_team
async def test_no_key_pauses_while_a_new_list_spreads(team):
    for name, refresh in zip("abcd", (1, 1, 5, 5), strict=True):
        team.start(name, idle, refresh=refresh)
    await team.settle()
    team.pauses.clear()
    for first in range(1, 20):
        team.keys = numbered(first, first + 12)
        await team.settle(2.3)
    pauses = [pause for each in team.pauses.values() for pause in each]
    assert len(pauses) > 3
    assert max(pauses) < 0.1


@with_team
async def test_every_key_gets_an_owner_if_the_lists_differ_permanently(team):
    first = team.start("a", idle, keys=numbered(0, 20))
    second = team.start("b", idle, keys=numbered(10, 30))
    for number in range(10):  # they also keep changing
        first.keys = [*numbered(0, 20), f"a{number}"]
        second.keys = [*numbered(10, 30), f"b{number}"]
        await team.settle(3)
    assert team.owners.keys() >= set(numbered(0, 30))
    await team.settle(20)
    team.calls.clear()
    await team.settle(20)
    assert not team.calls
    assert "different lists" in (await team.why())["stale_keys"]
    first.keys = second.keys = numbered(0, 30)
    await team.settle()
    assert len(team.owners) == 30
    assert (await team.why()).keys() == {"leads"}


@with_team
async def test_a_function_for_the_keys_that_hangs_is_reported_and_called_again(team):
    worker = team.start("a", idle)
    await team.settle()
    worker.keys = asyncio.Event()
    await team.settle(66)
    assert "a (TimeoutError)" in (await team.why())["stale_keys"]
    worker.keys = ["new"]
    assert await team.settle(66) == {"new": "a"}


@with_team
async def test_handover_requested_raises_after_a_loss(team):
    terms = []

    async def work(key, term):
        terms.append(term)
        await idle(key, term)

    worker = team.start("a", work)
    await team.settle()
    cut(worker.engine)
    await team.settle(TTL_S)
    with pytest.raises(LeadershipLost):
        assert not terms[0].handover_requested


@with_team
async def test_work_that_always_fails_after_a_while_counts_as_failing(team):
    async def work(key, term):
        await asyncio.sleep(40)
        raise TimeoutError

    team.keys = ["k0"]
    team.start("a", work)
    await team.settle(170)
    for _ in range(4):
        assert "failing" in await team.why()
        await team.settle(11)


@with_team
async def test_a_forgotten_key_is_not_started_again(team):
    async def work(key, term):
        await worker.share.checkpoint(key).set(term, "1")
        raise ValueError("which releases the lock")

    team.keys = ["k0"]
    worker = team.start("a", work)
    await team.settle(1)
    share = Share(team.operator, "s", [])
    with pytest.raises(LockTaken):
        await share.forget("k0")
    team.keys = OSError("down")
    with pytest.raises(LockTaken):
        await share.forget("k0")
    team.keys = []
    await share.forget("k0")
    await team.settle(40)
    assert await share.checkpoint("k0").get() is None


@with_team
async def test_workers_with_one_name_divide_the_keys(team):
    first = team.start("a", idle)
    team.start("a", idle)
    team.workers["first"] = first
    await team.settle()
    reports = [candidate.value for candidate in await team.operations().candidates()]
    assert len(team.owners) == 12
    assert all(b'"owned"' in report and b'"waiting"' not in report for report in reports)


@with_team
async def test_failing_and_returning_work_is_repeated_with_a_backoff(team, caplog):
    async def work(key, term):
        if key == "k0":
            raise ValueError("broken")
        if key == "k1":
            raise asyncio.CancelledError
        if key != "k2":
            await idle(key, term)

    team.start("a", work)
    await team.settle(200)
    for key in "k0", "k1", "k2":
        gaps = [later[0] - earlier[0] for earlier, later in pairwise(team.calls[key])]
        assert gaps[0] < 0.5
        assert 15 <= gaps[-1] <= 30.1
    tokens = {key: {token for _, _, token in calls} for key, calls in team.calls.items()}
    assert len(tokens["k0"]) == len(team.calls["k0"])
    assert len(tokens["k2"]) == 1
    assert {len(team.calls[key]) for key in KEYS[3:]} == {1}
    assert "the key 'k0' has failed" in caplog.text
    assert (
        "2 keys keeps failing: k0 (ValueError on a), k1 (CancelledError on a)"
        in (await team.why())["failing"]
    )


@with_team
async def test_a_key_stops_failing_once_its_work_lasts(team):
    async def work(key, term):
        if len(team.calls[key]) < 4:
            raise ValueError("broken")
        await idle(key, term)

    team.start("a", work)
    await team.settle()
    assert "failing" in await team.why()
    await team.settle(30)
    assert (await team.why()).keys() == {"leads"}


@with_team
async def test_work_that_does_not_stop_keeps_only_its_own_key(team):
    unstuck = asyncio.Event()

    async def work(key, term):
        try:
            await (never_finishes if key == "k0" else idle)(key, term)
        except asyncio.CancelledError:
            await unstuck.wait()

    team.start("a", work)
    await team.settle()
    team.start("b", idle)
    await team.operations().drain("a")
    await team.settle(60)
    assert team.loads == {"a": 1, "b": 11}
    assert "1 key on a doesn't stop: k0" in (await team.why())["stuck"]
    unstuck.set()
    await team.settle(1)
    assert team.loads == {"b": 12}


@with_team
async def test_a_drained_worker_gives_up_its_keys_even_without_a_successor(team):
    team.start("a", idle)
    await team.settle()
    await team.operations().drain("a")
    assert await team.settle(2) == {}
    assert "nobody_may" in await team.why()
    await team.operations().undrain("a")
    assert len(await team.settle(2)) == 12


@with_team
async def test_no_key_gets_a_new_owner_during_a_pause(team):
    team.start("a", idle)
    before = await team.settle()
    await team.operations().pause()
    team.start("b", idle)
    team.keys = numbered(0, 13)
    assert await team.settle() == before
    assert "Nobody owns 1 key" in (await team.why())["unowned"]
    await team.operations().resume()
    assert len(await team.settle()) == 13


@with_team
async def test_commands_for_a_leader_are_rejected(team):
    team.start("a", idle)
    await team.settle()
    for name in "share/s", "share/s/k0":
        operations = team.operations(name)
        for command in (
            operations.resign(),
            operations.anoint("a"),
            operations.evict("a", force=True),
            operations.handover(warm_s=1, drain_s=1),
        ):
            with pytest.raises(InvalidInput, match="drain"):
                await command
    for command in operations.pause(), operations.drain("a"):
        with pytest.raises(InvalidInput, match="drain its worker in share/s"):
            await command
    assert team.loads == {"a": 12}


@with_team
async def test_an_election_whose_name_looks_like_a_share_is_still_an_election(team):
    team.start("a", idle)
    for name in "share/prices", "share/prices/eu":
        election = team.operator.election(name, candidate="e")
        with pytest.raises(LeadershipLost):
            async with election.campaign():
                assert (await election.operations.why())[0].text.startswith("e leads")
                await election.operations.resign()


def remove_holder(team, key):
    (holder,) = team.lab.store.groups[f"share/s/{key}"].members
    team.lab.store.remove(f"share/s/{key}", holder.id, holder.revision)


@with_team
async def test_an_owner_notices_that_its_lock_was_deleted(team):
    team.keys = numbered(0, 3)
    team.start("a", idle)
    await team.settle()
    remove_holder(team, "k1")
    await team.settle(17)
    assert [len(team.calls[key]) for key in team.keys] == [1, 2, 1]


@with_team
async def test_an_owner_without_its_lock_gets_no_grace_period(team):
    team.start("a", slow_to_finish)
    await team.settle(2)
    await team.operations().pause()
    await team.settle(0.1)
    remove_holder(team, "k11")
    await team.settle(0.1)
    assert "k11" not in team.owners


@pytest.mark.slow
def test_the_requests_of_an_idle_share_do_not_grow_with_its_keys():
    def requests(key_count):
        async def story(sim):
            counts = Counter()

            async def count(method):
                counts[method] += 1

            async with team_of(sim, numbered(0, key_count)) as team:
                workers = [team.start(name, idle) for name in "ab"]
                await team.settle(20)
                for worker in workers:
                    worker.engine.on_request = count
                await team.settle(60)
                return counts.total()

        return simulate(story)

    assert 0 < requests(100) <= 1.05 * requests(10)


@with_team
async def test_only_the_owner_writes_a_checkpoint_and_a_removed_key_can_be_forgotten(team):
    terms = {}

    async def work(key, term):
        terms[key] = term
        await idle(key, term)

    team.start("a", work)
    await team.settle()
    share = Share(team.operator, "s", [])
    checkpoint = share.checkpoint("k0")
    await checkpoint.set(terms["k0"], "1")
    await checkpoint.delete(terms["k0"])
    assert await checkpoint.get() is None
    await checkpoint.set(terms["k0"], "2")
    with pytest.raises(InvalidInput, match="belongs to 'share/s/k1'"):
        await checkpoint.set(terms["k1"], "3")
    with pytest.raises(LockTaken):
        await share.forget("k0")

    team.keys = KEYS[1:]
    await until(lambda: "k0" not in team.owners)
    with pytest.raises(LeadershipLost):
        await checkpoint.set(terms["k0"], "3")
    assert await checkpoint.get() == b"2"
    await share.forget("k0")
    assert await checkpoint.get() is None
