"""Checks of claims: only the first live member leads, no wake-up is missed, and tokens rise."""

import asyncio
import random
from dataclasses import dataclass, field

from incumbent.engines.api import Cell, CellWrite, Claimed, Engine, Member, SkippingEngine, Waiting
from incumbent.engines.conformance.harness import (
    Lab,
    NotApplicable,
    before_expiry,
    expect,
    expect_member_gone,
    expect_raises,
    first,
    join_briefly,
    lead_briefly,
    pass_expiry,
    request_id,
    waiting,
)
from incumbent.errors import InvalidInput, MemberGone, SessionGone
from incumbent.system.unmocked import sleep

TOKEN_LIMIT = 1 << 63
CANDIDATES = 4
ROUNDS = 5


async def check_only_the_first_claims(lab: Lab) -> None:
    engines = [await lab.client() for _ in range(3)]
    group = lab.name("first")
    members = [await lab.join(engine, group) for engine in engines]
    claimed = await first(engines[0], members[0])
    expect(claimed.member == members[0], "a claim names the member that claimed")
    for n in (1, 2):
        answer = await waiting(engines[n], members[n])
        expect(
            answer.behind in [m.id for m in members[:n]], "a waiting member is told which member it waits for"
        )
    again = await first(engines[0], members[0])
    expect(again.token == claimed.token, "a claim can be repeated: the token stays")


async def check_a_claim_brings_a_cell(lab: Lab) -> None:
    """The claim's cell has every write from before the claim, so no new leader starts after an acknowledged pause."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("beside")
    member = await lab.join(alice, group)
    answer = await alice.claim(member, "c")
    expect(
        isinstance(answer, Claimed) and answer.cell == Cell(None, 0),
        "a cell that never existed has version 0",
    )
    for n in range(ROUNDS):
        (written,) = await bob.write_cells(group, [CellWrite("c", b"%d" % n, None)], None)
        answer = await alice.claim(member, "c")
        expect(
            isinstance(answer, Claimed) and answer.cell == written,
            "a claim returns the cell as of that moment or later",
        )
    expect((await first(alice, member)).cell is None, "a claim returns a cell only on request")
    other = await lab.join(bob, group)
    await waiting(bob, other)
    async with expect_raises(InvalidInput, "a cell's name is checked"):
        await alice.claim(member, "")


async def check_a_member_is_only_skipped_before_its_claim(lab: Lab) -> None:
    alice, bob, carol = [await lab.client() for _ in range(3)]
    if not isinstance(carol, SkippingEngine):
        return
    group, sessions = lab.name("skip"), [await lab.session(alice), await lab.session(bob)]

    async def skip(member: Member) -> bool:
        return await carol.skip(group, member.id, member.revision)

    for claims in ("never", "before", *["meanwhile"] * ROUNDS):
        holder, _ = await alice.stand(sessions[0], group, request_id(), b"a")
        waiter, _ = await bob.stand(sessions[1], group, request_id(), b"b")
        expect(not await skip(holder), "a member that was first when it joined is not skipped")
        await alice.leave(holder)
        found = [(each.value, each.is_skippable) for each in (await carol.roster(group)).members]
        expect(found == [(b"b", True)], "a waiter is skippable, and keeps its value")
        if claims == "never":
            expect(await skip(waiter), "a waiter that hasn't claimed is skipped")
            await expect_member_gone(bob, waiter, "a skip")
        elif claims == "before":
            await first(bob, waiter)
            expect(not await skip(waiter), "a member is not skipped after its claim")
            expect(not (await carol.roster(group)).members[0].is_skippable, "a claim removes the mark")
        else:
            both = await asyncio.gather(bob.claim(waiter), skip(waiter), return_exceptions=True)
            expect(isinstance(both[0], MemberGone if both[1] is True else Claimed), "a claim or a skip wins")
        await bob.leave(waiter)


async def check_a_stand_is_join_and_claim(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    group, session = lab.name("stand"), await lab.session(alice)
    (written,) = await bob.write_cells(group, [CellWrite("c", b"v", None)], None)
    mine, answer = await alice.stand(session, group, request_id(), b"1", "c")
    expect(
        isinstance(answer, Claimed) and answer.member == mine,
        "a member that joins an empty group is first immediately",
    )
    expect(isinstance(answer, Claimed) and answer.cell == written, "stand() returns the requested cell")
    expect(await first(alice, mine) == answer, "stand() and claim() return the same token")
    theirs, behind = await bob.stand(await lab.session(bob), group, request_id(), b"2")
    expect(
        isinstance(behind, Waiting) and behind.behind == mine.id,
        "a member that joins behind another waits for it",
    )
    again, answer = await alice.stand(session, group, request_id(), b"3")
    expect(
        again == mine and isinstance(answer, Claimed), "a session that calls stand() again keeps its place"
    )
    entries = [(entry.id, entry.value) for entry in (await bob.roster(group)).members]
    expect(entries == [(mine.id, b"1"), (theirs.id, b"2")], "stand() creates an ordinary member")
    await alice.leave(mine)
    expect((await lab.until_first(bob, theirs)).token > 0, "the waiting member eventually becomes first")
    await alice.end_session(session.ref)
    async with expect_raises(SessionGone, "stand() raises SessionGone after the session has ended"):
        await alice.stand(session, group, request_id(), b"")


async def check_those_who_stand_at_once(lab: Lab) -> None:
    """Many join at the same moment: exactly one is first, and the roster shows it as first."""
    engines = [await lab.client() for _ in range(CANDIDATES)]
    for _ in range(ROUNDS):
        group = lab.name("crowd")
        sessions = [await lab.session(engine) for engine in engines]
        stood = await asyncio.gather(
            *(e.stand(s, group, request_id(), b"") for e, s in zip(engines, sessions, strict=True))
        )
        roster = await engines[0].roster(group)
        for member, answer in stood:
            is_first = member.id == roster.members[0].id
            expect(
                is_first or isinstance(answer, Waiting),
                "when several members join concurrently, only the first leads",
            )


async def check_fifo(lab: Lab) -> None:
    engine = await lab.client()
    if not engine.guarantees.fifo:
        raise NotApplicable("the engine does not declare fifo")
    group = lab.name("fifo")
    members = [await lab.join(engine, group) for _ in range(5)]
    for n, member in enumerate(members):
        for later in members[n + 1 :]:
            await waiting(engine, later)
        await first(engine, member)
        await engine.leave(member)


@dataclass
class _Arena:
    """Shared by the candidates of one race. Read and written without an await in between."""

    group: str
    inside: list[int] = field(default_factory=list)  # tokens of the present leaders; two are a fault
    tokens: list[int] = field(default_factory=list)

    def enter(self, claimed: Claimed) -> None:
        expect(not self.inside, f"only one member is first: {claimed.token} claimed while {self.inside} led")
        highest = max(self.tokens, default=0)
        expect(claimed.token > highest, f"tokens rise: {claimed.token} came after {highest}")
        self.tokens.append(claimed.token)


async def check_never_two_first(lab: Lab) -> None:
    """Candidates join, claim and write concurrently, and leave in every possible way."""
    seed = random.randrange(1 << 32)
    arena = _Arena(lab.name("race"))
    try:
        async with asyncio.TaskGroup() as tasks:
            for number in range(CANDIDATES):
                tasks.create_task(_race(lab, arena, random.Random(seed + number), number))
    except ExceptionGroup as group:
        group.add_note(f"the race ran with random.Random({seed} + number)")
        raise group.exceptions[0] from group
    expect(len(arena.tokens) >= CANDIDATES, "every candidate has led")


async def _race(lab: Lab, arena: _Arena, rng: random.Random, number: int) -> None:
    engine = await lab.client()
    for turn in range(ROUNDS):
        exit_by = (number + turn) % 4
        if exit_by == 3:
            await _claim_and_fall_silent(lab, arena, engine)
            continue
        session = await lab.session(engine)
        member = await engine.join(session, arena.group, request_id(), b"")
        claimed = await lab.until_first(engine, member)
        arena.enter(claimed)
        arena.inside.append(claimed.token)
        for _ in range(rng.randrange(4)):
            await sleep(0)
        await engine.write_cells(arena.group, [CellWrite("last", b"%d" % claimed.token, None)], claimed)
        arena.inside.remove(claimed.token)
        match exit_by:
            case 0:
                await engine.leave(member)
            case 1:
                await engine.end_session(session.ref)
            case _:
                await engine.remove(arena.group, member.id, member.revision)


async def _claim_and_fall_silent(lab: Lab, arena: _Arena, engine: Engine) -> None:
    """The session may expire while the member waits, while it claims, or later. Two first members are a fault in any case."""
    opened_s = lab.now_s()
    try:
        member = await lab.join(engine, arena.group, ttl=lab.ttl_s)
        claimed = await lab.until_first(engine, member)
    except SessionGone, MemberGone:
        return
    if lab.now_s() - opened_s < lab.ttl_s * 0.9:
        arena.enter(claimed)
    await pass_expiry(lab)


async def check_waiting_leaves_no_gap(lab: Lab) -> None:
    """A change between the answer and the beginning of the watch wakes the watch."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("gap")
    for _ in range(4):
        one, two = await lab.join(alice, group), await lab.join(bob, group)
        answer = await waiting(bob, two)
        await alice.leave(one)
        await sleep(0)
        async with lab.watching(bob, group, answer.cursor) as pump:
            await pump.woken_since(0, "what happened before it began but after its cursor")
        await first(bob, two)
        await bob.leave(two)


async def check_a_distant_member_wakes_when_it_is_second(lab: Lab) -> None:
    """Its predecessor stays. Only engines that set `Waiting.is_distant` promise this."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("distant")
    *leaving, _ = [await lab.join(alice, group) for _ in range(4)]
    mine = await lab.join(bob, group)
    if (answer := await waiting(bob, mine)).is_distant:
        async with lab.watching(bob, group, answer.cursor) as pump:
            for member in leaving:
                await alice.leave(member)
            await pump.woken_since(0, "the departure of all but one member in front")
        expect(not (await waiting(bob, mine)).is_distant, "the second member is not distant")


async def check_expiry_reaches_who_waits(lab: Lab) -> None:
    """A waiting member learns of an expired session by a wake-up, or by claiming again after retry_after."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("heir")
    lasting = await lab.session(bob)
    session, _, opened_s = await join_briefly(lab, alice, group)
    heir = await bob.join(lasting, group, request_id(), b"")
    with before_expiry(lab, opened_s, session.lag):
        answer = await waiting(bob, heir)
    passing = asyncio.create_task(pass_expiry(lab))
    try:
        await lab.wake(bob, group, answer)
        await passing
        async with asyncio.timeout(lab.service.patience_s + lab.ttl_s + lab.late_s):
            await lab.until_first(bob, heir)
    finally:
        passing.cancel()


async def check_a_claim_after_expiry_finds_nothing(lab: Lab) -> None:
    """A claim fails if the session ended while the member waited."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("late")
    ahead = await lab.join(alice, group)
    _, late, _ = await join_briefly(lab, bob, group)
    await pass_expiry(lab)
    await alice.leave(ahead)
    await expect_member_gone(bob, late, "expiry")


async def check_tokens_rise(lab: Lab) -> None:
    """Tokens increase however a term ends, even if the group was empty in between."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("tokens")
    tokens: list[int] = []

    def record(token: int) -> None:
        expect(0 < token < TOKEN_LIMIT, "0 < token < 2**63")
        expect(token > max(tokens, default=0), f"tokens rise: {token} came after {tokens}")
        tokens.append(token)

    async def lead(engine: Engine) -> tuple[Member, bytes]:
        session = await lab.session(engine)
        member = await engine.join(session, group, request_id(), b"")
        record((await first(engine, member)).token)
        return member, session.ref

    for engine in (alice, bob, alice):
        member, _ = await lead(engine)
        await engine.leave(member)
    _, ref = await lead(bob)
    await alice.end_session(ref)
    member, _ = await lead(alice)
    await bob.remove(group, member.id, member.revision)
    record((await lead_briefly(lab, alice, group)).token)
    await pass_expiry(lab)
    await lead(bob)


async def check_a_roster_shows_the_leaders_token(lab: Lab) -> None:
    """Every client sees the current leader's token, never that of a former leader."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("shown")
    one, two = await lab.join(alice, group), await lab.join(bob, group)
    for engine, member in ((alice, one), (bob, two)):
        token = (await first(engine, member)).token
        for observer in (alice, bob):
            roster = await observer.roster(group)
            expect(roster.token == token, "a roster shows the token of the first member")
        await engine.leave(member)


async def check_tokens_rise_over_a_restart(lab: Lab) -> None:
    """Tokens and cell versions increase across a restart, and acknowledged data is kept."""
    alice = await lab.client()
    group = lab.name("restart")
    session = await lab.session(alice)
    old = await first(alice, await alice.join(session, group, request_id(), b""))
    (cell,) = await alice.write_cells(group, [CellWrite("cell", b"kept", 0)], old)
    await lab.restart()
    bob = await lab.client()
    await bob.end_session(session.ref)
    new = await lab.until_first(bob, await lab.join(bob, group))
    if bob.guarantees.fenced:
        expect(new.token > old.token, f"tokens rise over a restart: {new.token} came after {old.token}")
    if bob.guarantees.linearizable:
        found = await bob.read_cell(group, "cell")
        expect(found == cell, "an acknowledged cell survives a restart, with its version")


CHECKS = (
    check_only_the_first_claims,
    check_a_claim_brings_a_cell,
    check_a_stand_is_join_and_claim,
    check_a_member_is_only_skipped_before_its_claim,
    check_those_who_stand_at_once,
    check_fifo,
    check_never_two_first,
    check_waiting_leaves_no_gap,
    check_a_distant_member_wakes_when_it_is_second,
    check_expiry_reaches_who_waits,
    check_a_claim_after_expiry_finds_nothing,
    check_tokens_rise,
    check_a_roster_shows_the_leaders_token,
    check_tokens_rise_over_a_restart,
)
