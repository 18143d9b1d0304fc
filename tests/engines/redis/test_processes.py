"""The Redis engine among real processes: holders and servers are killed, stopped, cut off, replaced; histories are judged.

The engine is advisory: where a server forgets, leaderships may overlap, and the judge is asked about the tokens alone.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.engines import holders
from tests.engines.candidates import Candidates, candidates
from tests.servers.cable import cable
from tests.servers.redis import REPLICA, Redis, redis

pytestmark = pytest.mark.slow

TTL_S = 2.0


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis(tmp_path_factory.mktemp("redis")) as server:
        yield server


def stand(server: Redis, url: str, members: int) -> bool:
    """Whether so many stand."""
    namespace = dict(option.split("=") for option in url.partition("?")[2].split("&"))["namespace"]
    return server.ask("ZCARD", "{" + namespace + "}m:e") == b"%d" % members


def test_a_killed_holder_that_is_guarded_is_succeeded_at_once(
    tmp_path: Path, server: Redis, url: str
) -> None:
    holders.killed_and_guarded(tmp_path, url, lambda members: stand(server, url, members))


def test_a_killed_holder_is_succeeded_by_the_servers_expiry(
    standing: Candidates, server: Redis, url: str
) -> None:
    holders.killed(standing, url, lambda members: stand(server, url, members))


def test_a_stopped_holder_is_succeeded_and_acts_no_more(standing: Candidates, url: str) -> None:
    holders.stopped(standing, url)


@pytest.mark.parametrize("story", [holders.server_killed, holders.server_stopped])
def test_a_server_that_is_gone_for_longer_than_the_ttl(
    story: Callable[[Candidates, Redis, str], None], standing: Candidates, server: Redis, url: str
) -> None:
    try:
        story(standing, server, url)
    finally:  # the other tests share this server
        if server.processes:
            server.go_on()
        else:
            server.start()


def test_a_holder_that_is_cut_off_stops_in_time(standing: Candidates, tmp_path: Path) -> None:
    with (
        cable() as wire,
        redis(tmp_path, "--bind", "127.0.0.1", wire.outside, "--protected-mode", "no") as server,
    ):
        url = server.new_url()
        holders.cut_off(standing, url, lambda members: stand(server, url, members))


def test_a_running_candidate_leads_again_after_the_server_forgot_everything(tmp_path: Path) -> None:
    """P46: its term ends, and the next one has a higher token."""
    with redis(tmp_path, persistent=False) as server, candidates(tmp_path, TTL_S) as standing:
        standing.start("a", f"{server.url()}?namespace=n&timeout=1&accept=advisory")
        standing.until_elected(1)
        server.kill()
        standing.until_ended(standing.elected()[-1].token)
        before = standing.elected()
        server.start()
        assert standing.until_elected(len(before) + 1).token > before[-1].token


def test_a_promoted_replica_never_gives_a_smaller_token(tmp_path: Path) -> None:
    """P46: by the same name, so the promoted one listens where the old one did."""
    with redis(tmp_path, replica=True) as server, candidates(tmp_path, TTL_S) as standing:
        url = f"{server.url()}?namespace=n&timeout=1&accept=advisory"
        standing.start("a", url)
        first = standing.until_elected(1)
        standing.until_renewed()
        server.kill()
        server.promote()
        server.kill(REPLICA)
        server.addresses[REPLICA] = server.addresses["primary"]
        server.start(REPLICA)
        standing.start("b", url)
        standing.kill("a")
        standing.until(lambda: standing.elected()[-1].candidate == "b", "nobody leads on the promoted one")
        tokens = [event.token for event in standing.elected()]
        assert tokens == sorted(set(tokens))
        assert tokens[-1] > first.token
