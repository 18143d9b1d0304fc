"""An access rule covers everything that a recipe stores under the rule's name."""

import asyncio
import inspect
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

import incumbent
from incumbent import recipes
from incumbent.contrib.running_jobs import RunningJobs
from incumbent.errors import NotAllowed
from incumbent.voter.rule_coverage import list_elections
from incumbent.voter.transport.access import AccessRule, rules_for
from tests.cli.operating import command
from tests.net.ports import free_port
from tests.recipes.standby.replicas import Total
from tests.voter.cluster import Cluster

SECRETS = {"app": "the application's own secret", "ops": "the operator's own secret"}
NAME = "books"
ON_AN_ELECTION = {"BackgroundCampaign"}
"""These take an election that the program has made, and store nothing else."""


class Restricted(Cluster):
    def config(self, name):
        rules = (AccessRule(NAME, secret=SECRETS["app"]), AccessRule(None, secret=SECRETS["ops"]))
        return replace(super().config(name), allow=rules, insecure=True)


async def forever(*_):
    await asyncio.Event().wait()


async def until_handover(_key, term):
    await term.wait_handover()


async def inside(manager, then=forever):
    async with manager as value:
        await then(value)
        await forever()


def node(directory):
    return {"node": "a", "listen": f"127.0.0.1:{free_port()}", "directory": directory}


def leading(cluster, then):
    return inside(cluster.election(NAME).campaign(), then)


def running_jobs(cluster, _):
    jobs = RunningJobs(NAME, lambda: ["job"], ttl=None)
    return leading(cluster, lambda term: jobs.on_term_ended(cluster, term, 0.0))


USES = {
    "CacheRing": lambda c, _: inside(recipes.CacheRing(c, NAME, node="a").join()),
    "LeaderValue": lambda c, _: leading(c, lambda term: recipes.LeaderValue(c, NAME, "v").set(term, b"")),
    "Lock": lambda c, _: inside(recipes.Lock(c, NAME).hold()),
    "Membership": lambda c, _: inside(recipes.Membership(c, NAME).join()),
    "PartitionLogs": lambda c, d: recipes.PartitionLogs(c, NAME, partitions=1, **node(d)).serve(id),
    "Partitions": lambda c, _: inside(recipes.Partitions(c, NAME, node="a", partitions=1).join()),
    "Ring": lambda c, _: recipes.Ring(c, NAME, node="a").serve(),
    "Schedule": lambda c, _: recipes.Schedule(c, NAME, every=60).run(forever),
    "Semaphore": lambda c, _: inside(recipes.Semaphore(c, NAME, slots=2).hold()),
    "Sequence": lambda c, _: leading(c, recipes.Sequence(c, NAME, "s").next),
    "ShardedStandby": lambda c, d: recipes.ShardedStandby(
        c, NAME, nodes=["a"], machine=Total, shards=2, minimum=1, **node(d)
    ).serve(),
    "Share": lambda c, _: recipes.Share(c, NAME, ["a/b"]).run(until_handover),
    "Standby": lambda c, d: recipes.Standby(c, NAME, machine=Total(), minimum=1, **node(d)).serve(),
    "locked": lambda c, _: recipes.locked(c, NAME)(forever)(),
    "running jobs": running_jobs,
}
GROUPS = {
    "ShardedStandby": 3,
    "Semaphore": 2,
    "Share": 2,
    "running jobs": 2,
    "CacheRing": 2,
    "PartitionLogs": 2,
    "Partitions": 2,
}
"""How many groups to wait for, if more than one."""


def test_every_recipe_is_listed():
    def parameters(value):
        try:
            return inspect.signature(value).parameters
        except TypeError, ValueError:
            return {}

    found = {
        name for name in recipes.__all__ if {"cluster", "election"} & {*parameters(getattr(recipes, name))}
    }
    assert found == USES.keys() - {"running jobs"} | ON_AN_ELECTION


@pytest.mark.slow
@pytest.mark.parametrize("recipe", USES)
async def test_a_client_that_the_rule_omits_can_use_nothing_that_a_recipe_stores(recipe, tmp_path):
    async with AsyncExitStack() as stack, asyncio.timeout(60):
        await (voter := Restricted(tmp_path, "a")).start()
        stack.push_async_callback(voter.stop)
        url = "cluster://{}:{}".format(*voter.addresses["a"])
        for name, secret in SECRETS.items():
            (tmp_path / name).write_text(secret)
        app, ops, guest = [
            await stack.enter_async_context(incumbent.connect(url + query, ttl=30, guardian=False))
            for query in (f"?secret_file={tmp_path}/app", f"?secret_file={tmp_path}/ops", "")
        ]
        client = ops.engine._link._client
        running = asyncio.create_task(USES[recipe](app, tmp_path / "data"))
        stack.push_async_callback(asyncio.wait, [running])
        stack.callback(running.cancel)
        while len(await list_elections(client)) < GROUPS.get(recipe, 1):
            assert not running.done(), running.result()
            await asyncio.sleep(0.02)
        await asyncio.sleep(0.2)  # for any groups that follow
        for group in await list_elections(client):
            await app.engine.roster(group)
            with pytest.raises(NotAllowed):
                await guest.engine.roster(group)
            for verb in ("status", "why"):  # they read related groups too
                await command(verb, f"{url}?secret_file={tmp_path}/app", group, code=None)
        for words in (["list"], ["prune", "--older-than", 0]):
            await command(*words, f"{url}?secret_file={tmp_path}/app", code=None)


@pytest.mark.parametrize(
    ("patterns", "deciding"),
    [
        (["books", "standby/books"], "standby/books"),
        (["books", "books/*"], "books/*"),
        (["standby/books", "standby/books/*"], "standby/books/*"),
    ],
)
def test_the_more_specific_rule_decides_over_a_shard(patterns, deciding):
    (rule,) = rules_for("standby/books/0-of-2", map(AccessRule, patterns))
    assert rule.election == deciding
