"""What tests of the etcd engine do again and again: engines, members, logins, and an etcd restored."""

import asyncio
import base64
import subprocess
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from itertools import count
from pathlib import Path

from incumbent.engines import registry
from incumbent.engines.api import Claimed, Engine, Member, Session, Waiting
from incumbent.engines.etcd.engine import EtcdEngine
from tests.engines.etcd.service import EtcdService
from tests.servers.etcd import program

PATIENCE_S = 10.0
NUMBERS = count()


@asynccontextmanager
async def engine_on(url: str) -> AsyncIterator[EtcdEngine]:
    engine = await registry.connect(url)
    assert isinstance(engine, EtcdEngine)
    try:
        yield engine
    finally:
        await engine.close()


def name() -> str:
    return f"name-{next(NUMBERS)}"


async def joined(engine: Engine, group: str, value: bytes = b"") -> tuple[Session, Member]:
    session = await engine.open_session(60.0, f"request {next(NUMBERS)} of many")
    return session, await engine.join(session, group, "r", value)


async def first(engine: Engine, member: Member) -> Claimed:
    answer = await engine.claim(member)
    assert isinstance(answer, Claimed)
    return answer


async def until_first(engine: Engine, member: Member) -> Claimed:
    async with asyncio.timeout(PATIENCE_S):
        while isinstance(answer := await engine.claim(member), Waiting):
            async with aclosing(engine.watch(member.group, answer.cursor)) as watch:  # type: ignore[type-var]
                await anext(watch)
    return answer


def text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def enable_logins(service: EtcdService, password: str) -> None:
    """root, and `app`, which may do everything below /t/."""
    ask = service.server.ask
    for user, secret in (("root", "root"), ("app", password)):
        ask("m0", "/v3/auth/user/add", name=user, password=secret)
        ask("m0", "/v3/auth/role/add", name=user)
        ask("m0", "/v3/auth/user/grant", user=user, role=user)
    below = {"permType": "READWRITE", "key": text(b"/t/"), "range_end": text(b"/t0")}
    ask("m0", "/v3/auth/role/grant", name="app", perm=below)
    ask("m0", "/v3/auth/enable")


def replace(service: EtcdService, directory: Path, backup: Path | None, kind: str = "") -> None:
    """Bring the one member up again with the data of `backup`, or empty: same name, same addresses. As "another" cluster, too."""
    server = service.server
    server.kill("m0")
    data = server._directory / "m0"
    data.rename(directory / f"old-{next(NUMBERS)}")
    if kind == "another":
        server._options = (*server._options, "--initial-cluster-token", "another")
    if backup is not None:
        host, port = server._peers["m0"]
        peer = f"http://{host}:{port}"
        subprocess.run(
            [str(program("etcdutl")), "snapshot", "restore", str(backup), "--name", "m0", "--data-dir", str(data),
             "--initial-cluster", f"m0={peer}", "--initial-advertise-peer-urls", peer,
             *(("--bump-revision", "1000000000", "--mark-compacted") if kind == "raised" else ())],
            check=True, capture_output=True,
        )  # fmt: skip
    server.start("m0")
    server.wait()


def save(service: EtcdService, path: Path) -> Path:
    host, port = service.server.clients["m0"]
    command = [str(program("etcdctl")), f"--endpoints=http://{host}:{port}", "snapshot", "save", str(path)]
    subprocess.run(command, check=True, capture_output=True)
    return path
