"""``incumbent certificates``: make the certificates of a cluster's voters and clients, with the program `openssl`."""

from __future__ import annotations

import argparse
import json
import string
import subprocess
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from incumbent.errors import InvalidInput, Unsupported
from incumbent.net.tls import DOMAIN, voter_name
from incumbent.system.atomic_file import write_atomically

AUTHORITY: Final = "ca"
AUTHORITY_DAYS: Final = 3650
NAME_CHARACTERS_MAX: Final = 64
NAME_CHARACTERS: Final = frozenset(string.ascii_letters + string.digits + "-_.")
OPENSSL_CONFIG: Final = """\
[req]
distinguished_name = subject
prompt = no
[subject]
CN = {name:.64}
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[member]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
subjectAltName = DNS:{name}
"""


def certificates(arguments: argparse.Namespace) -> int:
    """Make what is missing, renew what is there, and print the files. Raises InvalidInput, Unsupported."""
    names = _names(arguments.cluster, arguments.voter, arguments.client)
    directory = Path(arguments.directory)
    ca = directory / AUTHORITY
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        _make_authority(ca, arguments.cluster)
        for file, name in names.items():
            signed_by = ("-CA", f"{ca}.pem", "-CAkey", f"{ca}.key")
            _make_certificate(directory / file, name, "member", arguments.days, *signed_by)
    except OSError as error:
        raise InvalidInput("DIRECTORY", str(error), "use a writable directory") from error
    expires = f"{datetime.now(UTC) + timedelta(days=arguments.days):%Y-%m-%d}"
    if arguments.json:
        made = {
            n: {"certificate": f"{directory / f}.pem", "key": f"{directory / f}.key"}
            for f, n in names.items()
        }
        print(json.dumps({"ca": f"{ca}.pem", "expires": expires, "certificates": made}, indent=1))
        return 0
    for file, name in names.items():
        print(f"{directory / file}.pem and .key: for {name}, valid until {expires}")
    print(f"{ca}.pem: the CA certificate; every voter and every client needs a copy")
    print(f"{ca}.key: signs certificates; voters and clients do not need it, so keep it elsewhere")
    print(f"To renew them before {expires}, run the same command again.")
    return 0


def _names(cluster: str, voters: Sequence[str], clients: Sequence[str]) -> dict[str, str]:
    """The DNS name for each pair of files. Raises InvalidInput."""
    if not voters and not clients:
        raise InvalidInput(
            "voter", "at least one voter or client is required", "pass --voter NAME or --client NAME"
        )
    said = [
        ("cluster", cluster),
        *(("voter", name) for name in voters),
        *(("client", name) for name in clients),
    ]
    for field, name in said:
        if not (
            0 < len(name) <= NAME_CHARACTERS_MAX and name[0].isalnum() and NAME_CHARACTERS.issuperset(name)
        ):
            raise InvalidInput(field, f"{name[:80]!r} is not a name", "use letters, digits, '-', '_' and '.'")
    for client in clients:
        if client.lower().endswith(f".{DOMAIN}"):  # with `a.orders.incumbent` a client could act as voter a
            raise InvalidInput("client", f"{client} is the name of a voter", "choose another name")
    files = [AUTHORITY, *voters, *clients]
    if len(set(files)) < len(files):
        raise InvalidInput(
            "client", "two certificates have the same name", "use each name once, and not the name ca"
        )
    return {voter: voter_name(voter, cluster) for voter in voters} | {client: client for client in clients}


def _make_authority(ca: Path, cluster: str) -> None:
    there = [Path(f"{ca}{suffix}").exists() for suffix in (".pem", ".key")]
    if any(there) and not all(there):
        fix = "restore the missing file, or use a new directory"
        raise InvalidInput("DIRECTORY", f"{ca.parent} has only one of ca.pem and ca.key", fix)
    if not any(there):
        _make_certificate(ca, f"authority of {cluster}", "authority", AUTHORITY_DAYS)


def _make_certificate(file: Path, name: str, extensions: str, days: int, *signed_by: str) -> None:
    """A renewed certificate keeps its key: a voter that reads both files at that moment finds a pair that fits."""
    key = f"{file}.key"
    if not Path(key).exists():
        _write(key, _openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"))
    request = (
        "-x509",
        "-new",
        "-key",
        key,
        "-days",
        str(days),
        "-config",
        "/dev/stdin",
        "-extensions",
        extensions,
    )
    _write(f"{file}.pem", _openssl("req", *request, *signed_by, given=OPENSSL_CONFIG.format(name=name)))


def _openssl(*arguments: str, given: str = "") -> str:
    """What `openssl` prints. Raises Unsupported when it is not there, or older than 3.0."""
    try:
        done = subprocess.run(
            ["openssl", *arguments], input=given, capture_output=True, text=True, check=False
        )
    except FileNotFoundError as error:
        raise Unsupported("the program openssl was not found: install it, or use your own CA") from error
    if done.returncode != 0:
        reason = (done.stderr.strip().splitlines() or ["no reason given"])[0]
        raise Unsupported(f"openssl {arguments[0]} failed ({reason}); it must be version 3.0 or newer")
    return done.stdout


def _write(path: str, text: str) -> None:
    """Replace the file in one step; only its owner can read it."""
    write_atomically(Path(path), text.encode(), mode=0o600, durable=False)
