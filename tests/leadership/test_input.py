"""Ordinary input is taken, or refused by the name of the field before anything is done."""

from datetime import timedelta
from pathlib import Path

import pytest

import incumbent
from incumbent.errors import InvalidInput
from incumbent.recipes.lock import Lock
from incumbent.recipes.schedule import Schedule


async def test_times_texts_and_paths_as_people_write_them(tmp_path: Path) -> None:
    async with incumbent.connect(tmp_path / "a b", ttl="5s", require="fenced") as cluster:
        election = cluster.election(
            "e", candidate="a", progress_timeout=timedelta(seconds=9), on_stuck="raise", grace="1s"
        )
        async with election.try_campaign("5 s", "10.0.0.1:80") as term:
            assert term is not None
            assert (await election.leader()).value == b"10.0.0.1:80"
            assert await election.proclaim("ü")
            assert (await election.leader()).value == "ü".encode()
            with term.guard("10 ms"):
                pass
            assert not (await election.handover("b", warm_s="0.1s", drain_s=timedelta(0))).ok
        Schedule(cluster, "s", every=timedelta(minutes=10), on_time="2s")
        async with Lock(cluster, "l").try_hold(timedelta(seconds=5)) as held:
            assert held is not None
    assert (tmp_path / "a b" / "incumbent.db").exists()


async def test_what_is_refused_names_its_field(tmp_path: Path) -> None:
    for field, arguments in {
        "ttl": {"ttl": "soon"},
        "require": {"require": "fencd"},
        "url": {"engine": None},
    }.items():
        with pytest.raises(InvalidInput) as refused:
            async with incumbent.connect(
                **({} if field == "url" else {"url": f"local://{tmp_path}/x"}), **arguments
            ):
                pass
        assert refused.value.field == field
    async with incumbent.connect(f"local://{tmp_path}/x") as cluster:
        election = cluster.election("e")
        for field, make in {
            "name": lambda: cluster.election(None),
            "candidate": lambda: cluster.election("e", candidate=7),
            "value": lambda: election.campaign(7),
            "healthy": lambda: cluster.election("e", healthy=True),
            "listener": lambda: cluster.election("e", listener=7),
            "probe_timeout": lambda: cluster.election("e", healthy=bool, probe_timeout="x"),
            "grace": lambda: cluster.election("e", on_stuck="raise", grace="1 h"),
            "missed": lambda: Schedule(cluster, "s", every=1, missed="all"),
            "every": lambda: Schedule(cluster, "s", every="never"),
        }.items():
            with pytest.raises(InvalidInput) as refused:
                make()
            assert refused.value.field == field
