"""Checks of the optional methods that list, prune and announce groups. An engine without them passes."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Final

from incumbent.engines.api import (
    GROUPS_PER_PAGE_MAX,
    NAME_BYTES_MAX,
    AnnouncingEngine,
    Cell,
    CellWrite,
    Engine,
    ListingEngine,
)
from incumbent.engines.conformance.harness import (
    Lab,
    NotConforming,
    expect,
    expect_member_gone,
    expect_raises,
    first,
    is_in,
    request_id,
)
from incumbent.errors import MemberGone, NotFirst, SessionGone, WatchLost

SUFFIXES: Final = ("", "/", "/m", "/../x", "%", "%2F", "_", "\\", "*", "[a-z]", "{x}", ":", "'", "\t\n")
UNICODE_SUFFIXES: Final = ("a", "A", "ü", "u\u0308", "\uffff", "\U0010ffff", "\U0010ffffz")
PREFIXES: Final = ("/", "%", "_", "\\", "*", "[", "a", "ü", "\U0010ffff")
"""These have a meaning in paths, SQL or glob patterns, or have no successor."""
GROUPS_PER_PAGE: Final = 5
"""Assumed if the service has no `groups_per_page`."""


async def check_groups_are_listed_with_their_cells(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    if not isinstance(bob, ListingEngine):
        return
    base = lab.name("listed")
    await lab.join(alice, f"{base}/member")
    await lab.join(alice, f"{base}/both")
    await _write(alice, f"{base}/both", "one")
    await _write(alice, f"{base}/cells", "kept", "deleted")
    await alice.write_cells(f"{base}/cells", [CellWrite("deleted", None, None)], None)
    await bob.roster(f"{base}/read")
    await bob.read_cell(f"{base}/read", "one")

    wanted = {f"{base}/member": [], f"{base}/both": ["one"], f"{base}/cells": ["deleted", "kept"]}
    found = await _listed(bob, base)
    expect(found == wanted, f"groups with members or cells are listed, with their cells; got {found}")
    expect(wanted.items() <= (await _listed(bob, "")).items(), "the empty prefix matches every group")
    expect(await _listed(bob, base[1:]) == {}, "a prefix matches only the start of a name")


async def check_odd_names_are_listed_and_pruned(lab: Lab) -> None:
    alice = await lab.client()
    if not isinstance(alice, ListingEngine):
        return
    base = lab.name("odd")
    names = [base + suffix for suffix in (*SUFFIXES, *UNICODE_SUFFIXES)] + [base.ljust(NAME_BYTES_MAX, "x")]
    cells = {name: await _write(alice, name, name) for name in names}
    for prefix in (base, names[-1], *(base + odd for odd in PREFIXES)):
        expect(
            await _listed(alice, prefix) == {name: [name] for name in names if name.startswith(prefix)},
            f"names are listed unchanged, and the prefix {prefix[:60]!r} is plain text",
        )
    for name in names[::2]:
        expect(await alice.prune_group(name, cells[name]), f"the group {name[:60]!r} can be pruned")
    expect(set(await _listed(alice, base)) == set(names[1::2]), "pruning a group affects no other")


async def check_pruning_between_pages_skips_no_group(lab: Lab) -> None:
    alice = await lab.client()
    if not isinstance(alice, ListingEngine):
        return
    base = lab.name("paged")
    names = [f"{base}/{n}" for n in range(2 * getattr(lab.service, "groups_per_page", GROUPS_PER_PAGE) + 1)]
    cells = {name: await _write(alice, name, "one", "two") for name in names}
    seen: list[str] = []
    async with aclosing(alice.list_groups(base)) as pages:
        async for page in pages:
            expect(len(page) <= GROUPS_PER_PAGE_MAX, f"a page has at most {GROUPS_PER_PAGE_MAX} groups")
            for group in page:
                expect(sorted(group.cells) == ["one", "two"], "a group comes with all its cells")
                seen.append(group.name)
                await alice.prune_group(group.name, cells[group.name])
    expect(sorted(seen) == sorted(names), "each group is listed once, also while others are pruned")


async def check_a_group_in_use_is_not_pruned(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    if not isinstance(bob, ListingEngine):
        return
    group = lab.name("used")
    old = await _write(alice, group, "one", "two")
    member = await lab.join(alice, group)
    for cells in (old, {}):
        expect(not await bob.prune_group(group, cells), "a group with a live member is not pruned")
    await first(alice, member)
    await alice.leave(member)

    now = old | await _write(alice, group, "two")
    for cells in (old, now | {"one": 0}, now | {"absent": 1}):
        expect(not await bob.prune_group(group, cells), "a group is not pruned if a version differs")
    for name, version in now.items():
        expect(await alice.read_cell(group, name) == Cell(b"x", version), "a rejected prune removes nothing")


async def check_pruning_removes_only_the_given_cells(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    if not isinstance(bob, ListingEngine):
        return
    group, session = lab.name("pruned"), await lab.session(alice)
    await first(alice, await alice.join(session, group, request_id(), b""))
    await alice.end_session(session.ref)
    kept, cells = await _write(alice, group, "one more"), await _write(alice, group, "one")
    await _write(alice, group, "deleted")
    (deleted,) = await alice.write_cells(group, [CellWrite("deleted", None, None)], None)
    cells["deleted"] = deleted.version

    for given in ({}, cells):
        expect(await bob.prune_group(group, given), "a group without members is pruned")
        untouched = await alice.read_cell(group, "one more") == Cell(b"x", kept["one more"])
        expect(untouched, "pruning does not touch other cells")
    for name in cells:
        expect(await alice.read_cell(group, name) == Cell(None, 0), "a pruned cell reads as version 0")
    expect(await _listed(bob, group) == {group: ["one more"]}, "a pruned cell is not listed")
    expect(await bob.prune_group(group, kept), "a group can be pruned again")
    expect(await _listed(bob, group) == {}, "a group is not listed after all its cells were pruned")
    (again,) = await alice.write_cells(group, [CellWrite("one", b"again", 0)], None)
    expect(await alice.read_cell(group, "one") == again, "a pruned cell can be created again")


async def check_tokens_rise_after_pruning(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    if not isinstance(bob, ListingEngine):
        return
    group, session, token = lab.name("reused"), await lab.session(alice), 0
    for engine, own in ((alice, session), (alice, session), (bob, await lab.session(bob)), (alice, session)):
        claimed = await first(engine, await engine.join(own, group, request_id(), b""))
        expect(claimed.token > token, "tokens still rise after the group was pruned")
        token = claimed.token
        cells = await _write(engine, group, "one")
        await engine.leave(claimed.member)
        expect(await bob.prune_group(group, cells), "a group is pruned after its last member left")


async def check_late_requests_stay_void_after_pruning(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    if not isinstance(bob, ListingEngine):
        return
    group, same = lab.name("late"), request_id()
    session, ended = await lab.session(alice), await lab.session(alice)
    old = await first(alice, await alice.join(session, group, same, b""))
    await alice.leave(old.member)
    await alice.end_session(ended.ref)
    expect(await bob.prune_group(group, {}), "a group is pruned after its last member left")

    async with expect_raises(SessionGone, "an ended session cannot join a pruned group"):
        await alice.join(ended, group, request_id(), b"")
    with suppress(MemberGone):  # an engine may reject the repetition, or treat it as a new join
        repeated = await alice.join(session, group, same, b"")
        expect(repeated.revision > old.member.revision, "a repeated join does not bring back the old member")
    member = await alice.join(session, group, request_id(), b"")
    await alice.leave(old.member)
    expect(is_in(member, await bob.roster(group)), "a late leave does not remove a member of the new group")
    await expect_member_gone(alice, old.member, "its group was pruned")
    async with expect_raises(NotFirst, "a claim from before the pruning guards no write"):
        await alice.write_cells(group, [CellWrite("one", b"", None)], old)


async def check_changes_of_groups_are_announced(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    if not isinstance(bob, AnnouncingEngine):
        return
    base, session = lab.name("announced"), await lab.session(alice)
    # Each change has its own group, so that a late announcement cannot stand in for the next one.
    joined, written = f"{base}/%2F ü*", f"{base}/written"
    updated = await alice.join(session, f"{base}/updated", request_id(), b"")
    left = await alice.join(session, f"{base}/left", request_id(), b"")
    ended = await lab.session(alice)
    await alice.join(ended, f"{base}/ended", request_id(), b"")

    async with aclosing(bob.watch_groups(base)) as names:
        expect(await _next_name(lab, names, "its start") is None, "watch_groups yields None first")
        await _write(alice, lab.name("elsewhere"), "one")
        for group, what, change in (
            (joined, "a join", lambda: alice.join(session, joined, request_id(), b"")),
            (written, "a written cell", lambda: _write(alice, written, "one")),
            (updated.group, "an update", lambda: alice.update(updated, b"new")),
            (left.group, "a leave", lambda: alice.leave(left)),
            (f"{base}/ended", "an ended session", lambda: alice.end_session(ended.ref)),
        ):
            await change()
            while (name := await _next_name(lab, names, what)) not in (None, group):
                expect(name and name.startswith(base), "watch_groups yields only names with the prefix")
        await lab.disconnect(bob)
        async with expect_raises(WatchLost, "watch_groups raises WatchLost after the client was closed"):
            while True:
                await _next_name(lab, names, "a closed client")


async def _next_name(lab: Lab, names: AsyncGenerator[str | None], what: str) -> str | None:
    try:
        async with asyncio.timeout(lab.service.patience_s):
            return await anext(names)
    except (TimeoutError, StopAsyncIteration) as error:
        raise NotConforming(f"watch_groups reports {what}") from error


async def _write(engine: Engine, group: str, *names: str) -> dict[str, int]:
    """Write cells, and return their versions."""
    cells = await engine.write_cells(group, [CellWrite(name, b"x", None) for name in names], None)
    return {name: cell.version for name, cell in zip(names, cells, strict=True)}


async def _listed(engine: ListingEngine, prefix: str) -> dict[str, list[str]]:
    groups = [group async for page in engine.list_groups(prefix) for group in page]
    found = {group.name: sorted(group.cells) for group in groups}
    expect(len(found) == len(groups), "a group is listed once")
    return found


CHECKS = (
    check_groups_are_listed_with_their_cells,
    check_odd_names_are_listed_and_pruned,
    check_pruning_between_pages_skips_no_group,
    check_a_group_in_use_is_not_pruned,
    check_pruning_removes_only_the_given_cells,
    check_tokens_rise_after_pruning,
    check_late_requests_stay_void_after_pruning,
    check_changes_of_groups_are_announced,
)
