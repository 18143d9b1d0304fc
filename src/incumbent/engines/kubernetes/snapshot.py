"""The members, sessions and election of a group at one revision, from a list of Leases."""

from dataclasses import dataclass
from typing import Self

from incumbent.engines.api import Member
from incumbent.engines.kubernetes.client import Listed
from incumbent.engines.kubernetes.leases import (
    INCARNATION,
    KIND,
    NUMBER,
    OF,
    SESSION_UID,
    SKIPPABLE,
    Lease,
    election_name,
    has_joined,
    identity,
    is_ending,
    joined_of,
    labels,
    left_of,
    name_of,
    notes,
    uid_of,
    version_of,
)


@dataclass(frozen=True, slots=True)
class QueuedLease:
    """A member whose session exists."""

    lease: Lease
    session: Lease
    name: str
    revision: int

    @property
    def identity(self) -> str:
        return identity(self.name, self.revision)

    def may_be(self, holder: str) -> bool:
        """Whether that holder may be this member. Until the Lease states the member's revision, only the name can be compared: the
        version changes with each label."""
        name, _, _ = holder.partition("/")
        return self.identity == holder or (self.name == name and not has_joined(self.lease))


@dataclass(frozen=True, slots=True)
class GroupSnapshot:
    revision: int
    members: tuple[QueuedLease, ...]  # in the order in which they joined
    sessions: tuple[Lease, ...]  # of the whole namespace
    election: Lease | None  # None also when another library created it and it has no label of this engine yet
    incarnation: int
    raised_at: int  # the revision at which the incarnation was raised last

    @classmethod
    def of(cls, group: str, listed: Listed) -> Self:
        sessions = {uid_of(lease): lease for lease in listed.leases if labels(lease).get(KIND) == "session"}
        members: list[QueuedLease] = []
        election = incarnation = None
        for lease in listed.leases:
            match labels(lease).get(KIND):
                case "member":
                    session = sessions.get(notes(lease).get(SESSION_UID, ""))
                    if session is not None and labels(lease).get(OF) == name_of(session):
                        members.append(QueuedLease(lease, session, name_of(lease), joined_of(lease)))
                case "election" if name_of(lease) == election_name(group):
                    election = lease
                case "incarnation" if name_of(lease) == INCARNATION:
                    incarnation = lease
                case _:
                    pass
        return cls(
            listed.revision,
            tuple(sorted(members, key=lambda member: member.revision)),
            tuple(sessions.values()),
            election,
            number_of(incarnation),
            0 if incarnation is None else version_of(incarnation),
        )

    def find(self, member: Member) -> QueuedLease | None:
        for seated in self.members:
            if (seated.name, seated.revision) == (member.id, member.revision):
                return seated
        return None

    def may_skip(self, member: QueuedLease) -> bool:
        """A restore may have brought back the label that a claim removed."""
        return SKIPPABLE in labels(member.lease) and self.raised_at <= member.revision

    def ending_members(self) -> list[QueuedLease]:
        left = "" if self.election is None else left_of(self.election)
        return [seated for seated in self.members if is_ending(seated.lease) or seated.identity == left]


def incarnation_of(listed: Listed) -> int:
    return number_of(next((lease for lease in listed.leases if name_of(lease) == INCARNATION), None))


def number_of(incarnation: Lease | None) -> int:
    text = "0" if incarnation is None else notes(incarnation).get(NUMBER, "0")
    return int(text) if text.isdecimal() and len(text) < 4 else 0
