"""Real voters of another protocol than the first: its name guards the disk and the connections."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from incumbent.consensus.protocols import PROTOCOLS, protocol_named
from incumbent.engines.cluster.backup import Backup, restore
from incumbent.errors import IdentityMismatch, IncumbentError, InvalidInput
from incumbent.ids import ClusterName, Index, Term
from incumbent.kv.api import KvResultCode, PutKey, Range
from incumbent.kv.machine import Machine
from incumbent.voter import cluster_formation
from incumbent.voter.client.operator import Operator
from incumbent.voter.config import VoterConfig
from incumbent.voter.voter import Voter
from tests.net.ports import free_addresses
from tests.voter.cluster import Cluster, cluster


class MixedCluster(Cluster):
    """Its node c has another protocol than the others."""

    def config(self, name: str) -> VoterConfig:
        config = super().config(name)
        return replace(config, protocol="raft") if name == "c" else config


@pytest.fixture(autouse=True)
def _second(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raft under another name, so that only the name differs."""
    monkeypatch.setitem(PROTOCOLS, "second", PROTOCOLS["raft"])


@pytest.mark.slow
@pytest.mark.timing
async def test_a_cluster_of_another_protocol_works_and_keeps_its_disks_to_itself(tmp_path: Path) -> None:
    async with cluster(tmp_path, "a", "b", "c", protocol="second") as running:
        async with running.client() as client:
            assert (await client.submit(PutKey(b"k", b"v"), timeout=5)).code is KvResultCode.OK
        config = running.config("a")
        await running.stop("a")
        with pytest.raises(IdentityMismatch, match="protocol 'second', not 'raft'"):
            async with Voter.open(replace(config, protocol="raft")):
                pass
        await running.start("a")
        async with running.client("a") as client:
            assert (await client.read(Range(b"k"), timeout=5)).results[0].kvs[0].value == b"v"


async def test_nodes_of_two_protocols_form_no_cluster(tmp_path: Path) -> None:
    mixed = MixedCluster(tmp_path, "a", "b", "c", protocol="second")
    with pytest.raises(InvalidInput, match="protocol: .* runs .*same protocol"):
        await mixed.start()


@pytest.mark.slow
async def test_a_backup_is_restored_under_another_protocol(tmp_path: Path) -> None:
    machine = Machine()
    machine.apply(Index(1), Term(3), PutKey(b"k", b"v"))
    backup = Backup(tmp_path / "backup", "app", Index(1), Term(3), machine.snapshot())
    restore(backup, tmp_path / "a", ClusterName("app"), "a", "second")
    async with cluster(tmp_path, "a", protocol="second") as running, running.client() as client:
        assert (await client.read(Range(b"k"), timeout=5)).results[0].kvs[0].value == b"v"
        assert running.voters["a"].driver.summary().term > 3


async def test_a_cluster_with_a_witness_is_not_formed_where_the_protocol_has_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bare = replace(protocol_named("raft"), witnesses=False)
    monkeypatch.setattr(cluster_formation, "protocol_named", lambda _: bare)
    address = free_addresses("a")["a"]
    config = VoterConfig(cluster="app", node="a", data_dir=tmp_path, listen=address, protocol="second")
    opening = asyncio.ensure_future(Voter.open(config).__aenter__())
    operator = Operator("app", [address], asyncio.get_running_loop().time() + 10)
    try:
        while not list(tmp_path.glob("log/*")):  # it listens by then
            await asyncio.sleep(0.01)
        with pytest.raises(IncumbentError, match="witness.*second needs data on every voter"):
            await operator.init({"a": address}, ["a"])
    finally:
        opening.cancel()
        await asyncio.gather(opening, return_exceptions=True)
