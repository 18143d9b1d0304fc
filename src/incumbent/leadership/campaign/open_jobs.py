"""Finds the blocks that an exit after SIGTERM would cut off, and those that it should wait for.

Only work that is meant to reach its end can be cut off: the block of a lock, a semaphore or an election with `one_off`. A signal
handler calls these functions, so they take no lock.
"""

import asyncio
from collections.abc import Collection, Iterable
from typing import Final
from weakref import WeakValueDictionary

from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.hosts.block import Block
from incumbent.leadership.hosts.body import Body
from incumbent.leadership.hosts.entered_holds import all_running_holds

_clusters: Final = WeakValueDictionary[int, set[CampaignRun]]()
_excused: Final = list[Block]()


def track_campaigns(open_campaigns: set[CampaignRun]) -> None:
    """Include a cluster's campaigns for as long as that set exists."""
    _clusters[id(open_campaigns)] = open_campaigns


def forget_campaigns() -> None:
    """In a forked child: those blocks hold nothing here."""
    _clusters.clear()


def excuse_enclosing_blocks() -> None:
    """Call this in a `run` that has stopped. A lock around it, as for a single instance, has no other work to lose."""
    _excused.extend(hold._block for hold in all_running_holds())  # noqa: SLF001


def running_blocks() -> list[tuple[str, Block]]:
    """Return each block with the name that it holds."""
    return [found for reference in _clusters.valuerefs() for found in blocks_of(reference() or ())]


def blocks_of(campaigns: Iterable[CampaignRun]) -> list[tuple[str, Block]]:
    found = []
    for campaign in tuple(campaigns):
        if campaign.is_one_off:
            found += [
                (campaign.election, block) for block in campaign.running_blocks() if block not in _excused
            ]
    return found


def has_running_block(body: Body) -> bool:
    return any(block.is_running() and block not in _excused for block in body.workers.unfinished(Block))


def is_any_leaving() -> bool:
    """Whether a member without work is still in its queue, where it would delay the next leader."""
    campaigns = [each for reference in _clusters.valuerefs() for each in tuple(reference() or ())]
    return any(not campaign.is_running() and not campaign.running_blocks() for campaign in campaigns)


def can_finish(block: Block, exiting_loops: Collection[asyncio.AbstractEventLoop]) -> bool:
    """Whether the block continues after SystemExit has been raised in the main thread and on these event loops."""
    if block.task is not None and block.task.get_loop() in exiting_loops:
        return False
    return block.thread is not None and block.thread.outlasts_main_thread
