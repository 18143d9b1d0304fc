"""Writes an archive of everything that a release stores on disks, for later releases to open.

`record.py` runs it with that release's source. `contents.json` in it says what was written.
"""

import asyncio
import json
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import incumbent
from incumbent.fencing import files, sqlite
from tests.releases.archives import hide_origin, write_archive
from tests.releases.processes import free_address

ELECTION = "billing"
ARCHIVED = (
    "contents.json", "local", "resume", "resume.lock", "voter", "backup", "fence.db", "fenced", "fenced.fence",
    "history.jsonl",
)  # fmt: skip
PROGRAM = """
import asyncio, sys, incumbent
async def main():
    async with incumbent.connect(sys.argv[1], resume=sys.argv[2], ttl=600.0) as cluster:
        async with cluster.election("resumed", fenced=True).campaign() as term:
            print(term.token, flush=True)
            await asyncio.sleep(60)
asyncio.run(main())
"""


async def lead(url: str) -> dict[str, object]:
    """Two leaderships, a value, and a drained candidate."""
    async with incumbent.connect(url) as cluster:
        for name in ("a", "b"):
            async with cluster.election(ELECTION, candidate=name, fenced=True).campaign(b"here") as term:
                token = term.token
        operations = cluster.election(ELECTION).operations
        await operations.drain("c")
        while len(history := await operations.history()) < 2 or history[-1].reason is None:
            await asyncio.sleep(0.1)
    return {"token": str(token), "leaders": ["a", "b"], "drained": ["c"]}


def run(*command: str) -> None:
    subprocess.run([sys.executable, "-m", "incumbent", *command], check=True, stdout=subprocess.DEVNULL)


def write(there: Path) -> None:
    contents = {"local": asyncio.run(lead(f"local://{there}/local"))}

    resumed = [sys.executable, "-c", PROGRAM, f"local://{there}/local", str(there / "resume")]
    with subprocess.Popen(resumed, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        contents["resume"] = {"token": process.stdout.readline().strip()}
        process.kill()
    hide_origin(there / "resume")

    address = free_address()
    options = (
        "--node",
        "a",
        "--data-dir",
        str(there / "voter"),
        "--peers",
        f"a={address}",
        "--snapshot-entries",
        "20",
    )
    with subprocess.Popen([sys.executable, "-m", "incumbent", "serve", *options]) as voter:
        asyncio.run(lead(f"cluster://{address}"))
        run("cluster", "snapshot", str(there / "backup"), "--endpoints", address)
        contents["voter"] = asyncio.run(lead(f"cluster://{address}"))
        voter.send_signal(signal.SIGTERM)

    with closing(sqlite3.connect(there / "fence.db", isolation_level=None)) as connection:
        sqlite.Fence(connection, ELECTION).prime(8, "b")
    with files.Fence(there / "fenced", ELECTION).write(8, "b") as file:
        file.write(b"written")

    run("demo", "--rounds", "1", "--seed", "1", "--keep", str(there / "demo"))
    events = [line for file in sorted((there / "demo").glob("history-*")) for line in file.open()]
    (there / "history.jsonl").write_text("".join(events))
    (there / "contents.json").write_text(json.dumps(contents, indent=1) + "\n")


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        write(Path(temporary))
        write_archive(Path(sys.argv[1]), Path(temporary), ARCHIVED)
