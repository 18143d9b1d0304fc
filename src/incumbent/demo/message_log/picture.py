"""Who led each partition when, as text."""

from typing import Final

from incumbent.demo.message_log.requests import TOPICS, partitions_of

COLUMNS_MAX: Final = 100
NOBODY: Final = "."


class LeaderPicture:
    """A row for each partition: in each moment the broker that led it, or "." when the partition accepted nothing."""

    def __init__(self) -> None:
        self._moments = list[dict[int, str]]()
        self._faults = list[tuple[int, str]]()

    def add(self, accepting: dict[int, str]) -> None:
        self._moments.append(accepting)

    def mark(self, fault: str) -> None:
        self._faults.append((len(self._moments), fault))

    def lines(self) -> list[str]:
        """Moments are merged until they fit; one in which a partition accepted nothing stays visible."""
        merged = -(-len(self._moments) // COLUMNS_MAX) or 1
        groups = [self._moments[at : at + merged] for at in range(0, len(self._moments), merged)]
        rows = []
        for topic in TOPICS:
            for number, partition in enumerate(partitions_of(topic)):
                leaders = ([moment.get(partition, NOBODY) for moment in group] for group in groups)
                row = "".join(NOBODY if NOBODY in group else group[-1] for group in leaders)
                rows.append(f"{topic:>10} {number}  {row}")
        marks = [" "] * (len(groups) + 1)
        for at, fault in self._faults:
            marks[at // merged] = fault
        return [*rows, " " * 14 + "".join(marks).rstrip()]
