"""Finds the copies of a log that hold every record that may have been acknowledged. PURE.

The newest epoch does not decide: a stale leader that a restored engine appointed has the newest of all.
"""

from collections.abc import Iterator, Mapping

from incumbent.recipes.partition_logs.local import CopyOutline


def complete_copies(outlines: Mapping[str, CopyOutline], holders: int) -> list[str]:
    """Those that hold all records that are known to be committed, or are in at least `holders` copies. If
    some also hold the records of fewer copies, only these. None if `holders` is below 1."""
    ends = {name: {epoch: end for epoch, _, end in _runs(one)} for name, one in outlines.items()}

    def holding(epoch: int, end: int) -> set[str]:
        return {
            name
            for name, one in outlines.items()
            if ends[name].get(epoch, 0) >= end or (end <= one.start and epoch <= one.start_epoch)
        }

    able, possible = set(outlines), []
    for one in outlines.values():
        able &= holding(one.start_epoch, one.start)
        for epoch, first, end in _runs(one):
            if first < one.committed <= end:
                able &= holding(epoch, one.committed)
            is_only_opening = end == first + 1 and epoch != one.start_epoch
            if end > one.committed and not is_only_opening:
                possible.append(holding(epoch, end))
    for least in range(1, holders + 1):
        if found := able.intersection(*(names for names in possible if len(names) >= least)):
            return sorted(found)
    return []


def _runs(outline: CopyOutline) -> Iterator[tuple[int, int, int]]:
    """Each epoch, with the offsets at which it begins and ends."""
    end = outline.end
    for epoch, first in reversed(outline.epochs):
        yield epoch, first, end
        end = first
