"""``incumbent certificates``: make the certificates of a cluster's voters and clients, with the program `openssl`."""

import argparse
import json
import ssl
import string
import subprocess
import sys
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
        existing = {file for file in names if Path(f"{directory / file}.pem").exists()}
        is_new_ca = _make_authority(ca, arguments.cluster)
        for file, name in names.items():
            signed_by = ("-CA", f"{ca}.pem", "-CAkey", f"{ca}.key")
            _make_certificate(directory / file, name, "member", arguments.days, *signed_by)
    except OSError as error:
        raise InvalidInput("DIRECTORY", str(error), "use a writable directory") from error
    now = datetime.now(UTC)
    requested_end = now + timedelta(days=arguments.days)
    ca_end = _expiry_of(ca)
    expires = f"{min(requested_end, ca_end):%Y-%m-%d}"
    is_limited_by_ca = ca_end.date() < requested_end.date() or ca_end <= now
    if is_limited_by_ca:
        when = "expired" if ca_end <= now else "expires"
        warning = f"the CA {when} on {expires}, and no certificate works after that; create a new CA in another directory"
        print(f"incumbent: warning: {warning}", file=sys.stderr)
    if arguments.json:
        made = {
            n: {"certificate": f"{directory / f}.pem", "key": f"{directory / f}.key"}
            for f, n in names.items()
        }
        output = {"ca": f"{ca}.pem", "new_ca": is_new_ca, "expires": expires, "certificates": made}
        print(json.dumps(output, indent=1))
        return 0
    for file, name in names.items():
        action = "renewed" if file in existing and not is_new_ca else "created"
        print(f"{directory / file}.pem and .key: {action} for {name}, valid until {expires}")
    if is_new_ca:
        print(f"{ca}.pem: the certificate of a NEW CA; every voter and every client needs a copy")
    else:
        print(f"{ca}.pem: the existing CA certificate, unchanged; every voter and every client needs a copy")
    print(f"{ca}.key: signs certificates; voters and clients do not need it, so keep it elsewhere")
    if is_new_ca:
        print(
            "An existing cluster would reject these certificates: for that, use the directory with its ca.key."
        )
    if not is_limited_by_ca:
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


def _make_authority(ca: Path, cluster: str) -> bool:
    """Create the CA unless it exists. Returns whether it is new."""
    there = [Path(f"{ca}{suffix}").exists() for suffix in (".pem", ".key")]
    if any(there) and not all(there):
        fix = "restore the missing file, or use a new directory"
        raise InvalidInput("DIRECTORY", f"{ca.parent} has only one of ca.pem and ca.key", fix)
    if not any(there):
        _make_certificate(ca, f"authority of {cluster}", "authority", AUTHORITY_DAYS)
    return not any(there)


def _expiry_of(ca: Path) -> datetime:
    """If the file has several certificates, this reads the first, which is the one that signs."""
    _, _, not_after = _openssl("x509", "-in", f"{ca}.pem", "-noout", "-enddate").strip().partition("=")
    return datetime.fromtimestamp(ssl.cert_time_to_seconds(not_after), UTC)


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
