"""Describes a scheduler's application, so that a standby notices if the leader belongs to another one.

The description is part of the candidate's value, which is a JSON object:

- `application`: the application's name.
- `tasks`: digests of some of the scheduled tasks.
- `entries` (0.9.0): digests of some of the names under which they are scheduled.
- `destination` (0.9.0): a digest of where the tasks are sent.

Release 0.2.0 publishes nothing, and each release ignores the keys that it doesn't know.
"""

import json
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, Self

from incumbent.contrib.tick_record import digest

DIGESTS_MAX: Final = 16
NAME_CHARACTERS_MAX: Final = 64


@dataclass(frozen=True, slots=True)
class ScheduledApplication:
    """A field is empty if it is unknown."""

    name: str = ""
    tasks: frozenset[str] = frozenset()
    entries: frozenset[str] = frozenset()
    destination: str = ""

    @classmethod
    def of(
        cls, name: str = "", tasks: Collection[str] = (), entries: Collection[str] = (), destination: str = ""
    ) -> Self:
        return cls(
            name[:NAME_CHARACTERS_MAX],
            frozenset(map(digest, tasks)),
            frozenset(map(digest, entries)),
            digest(destination) if destination else "",
        )

    @classmethod
    def read(cls, value: bytes) -> Self:
        """Return the application in a candidate's value."""
        try:
            content = json.loads(value)
            return cls(
                content["application"],
                frozenset(content["tasks"]),
                frozenset(content.get("entries", ())),
                content.get("destination", ""),
            )
        except ValueError, KeyError, TypeError:
            return cls()

    def published(self) -> dict[str, object]:
        """Return the keys for the candidate's value."""
        return {
            "application": self.name,
            "tasks": sorted(self.tasks)[:DIGESTS_MAX],
            "entries": sorted(self.entries)[:DIGESTS_MAX],
            "destination": self.destination,
        }

    def differences(self, leader: ScheduledApplication) -> list[str]:
        """Return how the leader's application differs. An ordinary deployment causes at most one difference."""
        found = list[str]()
        if self.name and leader.name and self.name != leader.name:
            found.append(f"its name is {leader.name!r}, not {self.name!r}")
        # Renaming a package renames all its tasks, but not their entries.
        has_same_work = self.tasks & leader.tasks or self.entries & leader.entries
        if self.tasks and leader.tasks and not has_same_work:
            found.append("it schedules other tasks")
        if self.destination and leader.destination and self.destination != leader.destination:
            found.append("it uses another broker or default queue")
        return found
