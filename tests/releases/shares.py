"""Writes and reads the data of a share, which 0.9.0 added, using only the API of that release."""

from incumbent import recipes
from tests.releases import systems, workloads
from tests.releases.processes import background, until

GROUP = "share/feeds"
KEYS = ("news", "Zürich/100%", "deleted", "forgotten", "failing")


def feeds(cluster, candidate, keys=KEYS):
    return recipes.Share(cluster, "feeds", keys, refresh=0.1, candidate=candidate, fenced=True)


async def read_checkpoints(share):
    values = {key: await share.checkpoint(key).get() for key in KEYS}
    return {key: value and value.decode() for key, value in values.items()}


async def write_share(directory):
    """Store each key's token as its checkpoint, remove two of those, and drain a worker.

    A worker's report ends with its session, so it is returned as text.
    """

    async def work(key, term):
        if key == "failing":
            raise KeyError(key)
        await share.checkpoint(key).set(term, str(term.token))
        if key == "deleted":
            await share.checkpoint(key).delete(term)
        done.add(key)
        await term.wait_handover()

    async def complete_report():
        reports = [each.value.decode() for each in await cluster.election(GROUP).candidates()]
        return len(done) == len(KEYS) - 1 and "KeyError" in reports[0] and reports[0]

    done = set()
    async with workloads.connect(systems.engine(directory)) as cluster:
        share = feeds(cluster, "a")
        async with background(share.run(work)):
            report = await until(complete_report)
        await share.forget("forgotten")
        assert (await cluster.election(GROUP).operations.drain("drained")).ok
        return {"checkpoints": await read_checkpoints(share), "report": report, "assignment": assignment()}


async def tokens_of_next_owner(directory):
    """Run the drained worker beside a new one, and return the tokens with which the new one owns all keys."""

    async def work(key, term):
        tokens[key] = term.token
        await term.wait_handover()

    async def drained_work(key, term):
        drained_keys.append(key)

    tokens, drained_keys = {}, []
    url = systems.engine(directory)
    async with (
        workloads.connect(url) as first,
        workloads.connect(url) as second,
        background(feeds(first, "drained").run(drained_work)),
    ):
        await until(first.election(GROUP).candidates)
        async with background(feeds(second, "b").run(work)):
            await until(lambda: len(tokens) == len(KEYS) or drained_keys)
    assert not drained_keys
    return tokens


def assignment():
    """Workers of two releases must agree on the owners, and on the digest of their lists."""
    from incumbent.recipes.share.assignment import assign, digest

    keys = [*KEYS, *(f"key {number}" for number in range(100))]
    owners = assign(keys, [f"worker {number}" for number in range(7)])
    return {"digest": digest(keys), "owners": {worker: sorted(each) for worker, each in owners.items()}}
