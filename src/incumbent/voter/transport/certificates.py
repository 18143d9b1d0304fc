"""Checks that a connection's certificate matches the voter that its hello names."""

from incumbent.net.tls import voter_name
from incumbent.voter.transport.frames import Hello, Refuse, RefuseCode, SpeakerKind


def examine_certificate(names: frozenset[str] | None, hello: Hello) -> Refuse | None:
    """Why the sender of `hello` is refused because of its certificate; None if the certificate fits, or without TLS."""
    wanted = voter_name(hello.node, hello.cluster)
    if names is None or hello.kind is not SpeakerKind.PEER or wanted.lower() in names:
        return None
    shown = ", ".join(sorted(names)[:8]) or "nothing"
    return Refuse(
        RefuseCode.IDENTITY,
        "tls_certificate",
        f"it is not for voter {wanted[:200]!r}, but for {shown[:400]}",
        f"give the node a certificate with the DNS name {wanted[:200]}",
    )


def examine_voter(names: frozenset[str] | None, hello: Hello, cluster: str) -> Refuse | None:
    """Why the other side is not a voter of `cluster`; None if it is one. An empty `cluster` means any cluster."""
    if hello.kind is not SpeakerKind.PEER:
        # `examine_certificate` checks the names of voters only, so any client's certificate would pass there.
        return Refuse(
            RefuseCode.IDENTITY,
            "hello",
            "the process at that address is not a voter",
            "use the address of a voter",
        )
    if cluster not in ("", hello.cluster):
        problem = f"it belongs to cluster {hello.cluster[:64]!r}, not {cluster!r}"
        return Refuse(RefuseCode.IDENTITY, "cluster", problem, "check the cluster's name and the address")
    return examine_certificate(names, hello)
