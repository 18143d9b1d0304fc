"""Checks of sessions: opened once, alive as long as promised, ended from any process, with all their members."""

import asyncio

from incumbent.engines.api import REF_BYTES_MAX, TTL_MAX_S, TTL_MIN_S, Engine, Session, Waiting
from incumbent.engines.conformance.harness import (
    Inconclusive,
    Lab,
    before_expiry,
    ended_between,
    expect,
    expect_member_gone,
    expect_raises,
    ids,
    is_in,
    join_briefly,
    pass_expiry,
    request_id,
)
from incumbent.errors import EngineUnavailable, InvalidInput, SessionGone
from incumbent.system.unmocked import sleep

CLOCKS = ("monotonic", "wall", "observer")
WRITES = ("one", "per election")


def _slack(seconds: float) -> float:
    """Two clocks may differ by the declared drift (0.1 % each) and a timer by a millisecond."""
    return 0.002 + 0.002 * seconds


async def check_guarantees_are_declared(lab: Lab) -> None:
    declared = (await lab.client()).guarantees
    expect(declared.server_clock in CLOCKS, f"server_clock is one of {CLOCKS}")
    expect(declared.renew_writes in WRITES, f"renew_writes is one of {WRITES}")
    expect(declared.token_source, "token_source describes where tokens come from")
    expect(declared.cell_bytes_max >= 256 * 1024, "every engine accepts cells of 256 KiB")


async def check_open_session_is_idempotent(lab: Lab) -> None:
    """A retry after a lost response finds the session of the first attempt."""
    alice, bob = await lab.client(), await lab.client()
    same = request_id()
    one = await alice.open_session(lab.service.ttl_long_s, same)
    again = await bob.open_session(lab.service.ttl_long_s, same)
    other = await lab.session(alice)
    expect(
        await alice.end_session(again.ref), "one request id opens one session, but the retry found another"
    )
    async with expect_raises(SessionGone, "one request id opens one session, so ending it ends both"):
        await alice.renew(one)
    await alice.renew(other)


async def check_a_retried_open_renews(lab: Lab) -> None:
    """The caller counts the TTL from its retry, so the engine must too."""
    alice = await lab.client()
    same, group = request_id(), lab.name("retry")
    opened_s = lab.now_s()
    with before_expiry(lab, opened_s):
        session = await alice.open_session(lab.ttl_s, same)
    with before_expiry(lab, opened_s, session.lag):
        member = await alice.join(session, group, request_id(), b"")
        await lab.pass_time(lab.ttl_s / 2)
        before_s = lab.now_s()
        again = await alice.open_session(lab.ttl_s, same)
    if lab.now_s() - opened_s >= lab.ttl_s - session.lag:
        raise Inconclusive  # the retry may have opened a new session
    _, gone_s = await ended_between(lab, alice, member, lab.ttl_s + lab.late_s)
    sentence = "a retried open_session gives the full ttl from the retry on"
    expect(gone_s - before_s >= again.ttl - again.lag - _slack(again.ttl), sentence)


async def check_ttl_is_granted_exactly(lab: Lab) -> None:
    """A TTL is granted exactly or rejected, never rounded."""
    alice = await lab.client()
    for ttl in (lab.ttl_s, lab.ttl_s * 1.37, lab.service.ttl_long_s + 0.001):
        try:
            session = await lab.session(alice, ttl)
        except InvalidInput:
            expect(ttl != lab.ttl_s, "the harness specifies a ttl that the engine supports")
            continue
        expect(session.ttl == ttl, f"the session reports the requested ttl, {ttl}, or is rejected")
        expect(0 <= session.lag < ttl, "lag is shorter than the ttl")


async def check_a_ttl_out_of_range_is_refused(lab: Lab) -> None:
    """A TTL outside the limits is rejected, not adjusted to fit."""
    alice = await lab.client()
    for ttl in (0.0, -1.0, float("nan"), float("inf"), float("-inf"), TTL_MIN_S / 2, TTL_MAX_S * 1.001):
        async with expect_raises(InvalidInput, f"a ttl of {ttl} is rejected"):
            await alice.open_session(ttl, request_id())


async def check_a_bad_release_delay_is_refused(lab: Lab) -> None:
    alice = await lab.client()
    for delay in (-0.001, float("nan"), float("inf")):
        async with expect_raises(InvalidInput, f"a release delay of {delay} is rejected"):
            await alice.open_session(lab.ttl_s, request_id(), release_delay=delay)


async def check_a_renewed_session_lives(lab: Lab) -> None:
    alice = await lab.client()
    session, member, renewed_s = await join_briefly(lab, alice, lab.name("renewed"))
    for _ in range(5):
        renewed_s = await _renew_after(lab, 0.4, alice, session, renewed_s)
    with before_expiry(lab, renewed_s, session.lag):
        roster = await alice.roster(member.group)
        expect(is_in(member, roster), "a session that is renewed in time stays alive, with its members")


async def check_a_session_never_ends_early(lab: Lab) -> None:
    """The TTL counts from the last acknowledged renewal, and not from before that call."""
    await _check_end_of_silence(lab, release_delay=0.0, early=True)


async def check_a_silent_session_ends(lab: Lab) -> None:
    await _check_end_of_silence(lab, release_delay=0.0, early=False)


async def check_release_delay_is_waited_after_silence(lab: Lab) -> None:
    """After a leader disappears, the next one starts only after the release delay."""
    await _check_end_of_silence(lab, release_delay=lab.ttl_s, early=True)


async def _check_end_of_silence(lab: Lab, *, release_delay: float, early: bool) -> None:
    alice, bob = await lab.client(), await lab.client()
    session, member, opened_s = await join_briefly(lab, alice, lab.name("silent"), release_delay)
    renewed_s = await _renew_after(lab, 1 / 3, alice, session, opened_s)
    lasts_s = session.ttl + release_delay
    _, gone_s = await ended_between(lab, bob, member, lasts_s + lab.late_s)
    if early:
        least_s = lasts_s - session.lag - _slack(lasts_s)
        sentence = f"a session never ends sooner than {lasts_s} s (ttl + release_delay) after a renewal"
        expect(gone_s - renewed_s >= least_s, f"{sentence}; it ended after {gone_s - renewed_s:.3f} s")


async def check_the_holders_ttl_decides(lab: Lab) -> None:
    """The holder's TTL counts, not that of the member that replaces it."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("patient")
    await lab.join(alice, group)
    session, hasty, renewed_s = await join_briefly(lab, bob, group)
    for _ in range(5):
        renewed_s = await _renew_after(lab, 0.5, bob, session, renewed_s)
        sentence = (
            "an unresponsive holder is replaced after its own ttl, not after the challenger's shorter one"
        )
        with before_expiry(lab, renewed_s, session.lag):
            answer = await bob.claim(hasty)
        expect(isinstance(answer, Waiting), sentence)
    _, brief, _ = await join_briefly(lab, alice, lab.name("brief"))
    await lab.join(bob, brief.group)
    await ended_between(lab, bob, brief, lab.ttl_s + lab.late_s)


async def check_a_newcomer_ends_nobody_early(lab: Lab) -> None:
    """A client that sees a session for the first time waits for its whole TTL, however old the session looks."""
    alice = await lab.client()
    group = lab.name("old")
    session, member, renewed_s = await join_briefly(lab, alice, group)
    for _ in range(5):
        renewed_s = await _renew_after(lab, 0.5, alice, session, renewed_s)
    bob = await lab.client()
    await lab.join(bob, group)
    _, gone_s = await ended_between(lab, bob, member, lab.ttl_s + lab.late_s)
    least_s = session.ttl - session.lag - _slack(session.ttl)
    sentence = f"a newcomer ends a session no sooner than {session.ttl} s after its last renewal"
    expect(gone_s - renewed_s >= least_s, f"{sentence}; it ended after {gone_s - renewed_s:.3f} s")


async def _renew_after(lab: Lab, ttls: float, engine: Engine, session: Session, renewed_s: float) -> float:
    """Renew a fraction of the TTL after `renewed_s`. Returns the time from which the new TTL counts."""
    await lab.pass_time(max(0.0, renewed_s + lab.ttl_s * ttls - lab.now_s()))
    before_s = lab.now_s()
    with before_expiry(lab, renewed_s, session.lag):
        await engine.renew(session)
    return before_s


async def check_a_session_that_is_over_stays_over(lab: Lab) -> None:
    """A renewal does not revive a session that has ended."""
    alice = await lab.client()
    ended, silent = await lab.session(alice), await lab.session(alice, lab.ttl_s)
    await alice.end_session(ended.ref)
    await pass_expiry(lab)
    for session, why in ((ended, "end_session"), (silent, "expiry")):
        for _ in range(2):
            async with expect_raises(SessionGone, f"renew raises SessionGone after {why}"):
                await alice.renew(session)
        async with expect_raises(SessionGone, f"join raises SessionGone after {why}"):
            await alice.join(session, lab.name("over"), request_id(), b"")
        expect(not await alice.end_session(session.ref), f"end_session returns False after {why}")


async def check_end_session_from_another_process(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    session, group = await lab.session(alice), lab.name("ended")
    member = await alice.join(session, group, request_id(), b"")
    expect(
        await bob.end_session(session.ref) is True, "end_session ends another process's session immediately"
    )
    expect(not (await bob.roster(group)).members, "an ended session's members are gone when it returns")
    await expect_member_gone(alice, member, "end_session")
    async with expect_raises(SessionGone, "renew raises SessionGone after end_session"):
        await alice.renew(session)
    for engine in (bob, alice):
        expect(
            await engine.end_session(session.ref) is False,
            "end_session is idempotent: a second call returns False",
        )


async def check_a_garbage_ref_is_refused(lab: Lab) -> None:
    """An invalid reference is rejected, and ends no session."""
    alice = await lab.client()
    session = await lab.session(alice)
    for garbage in (b"", b"\0", b"garbage", b"\xff" * 64, b"x" * (REF_BYTES_MAX + 1)):
        async with expect_raises(InvalidInput, f"the reference {garbage[:10]!r} is rejected"):
            await alice.end_session(garbage)
    await alice.renew(session)


async def check_a_ref_is_small_and_secret(lab: Lab) -> None:
    session = await lab.session(await lab.client())
    expect(type(session.ref) is bytes, "a reference is plain bytes")
    expect(0 < len(session.ref) <= REF_BYTES_MAX, f"a reference has at most {REF_BYTES_MAX} bytes")
    for text in (repr(session), str(session), f"{session}"):
        expect(repr(session.ref)[2:-1] not in text, "a reference is a secret: repr does not show it")
        expect(session.ref.hex() not in text, "a reference is a secret: repr does not show it")


async def check_all_groups_of_a_session_end_together(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    for _ in range(5):
        session = await lab.session(alice)
        groups = [lab.name(f"together-{n}") for n in range(4)]
        for group in groups:
            await alice.join(session, group, request_id(), b"")
        reading = asyncio.create_task(_read_until_gone(bob, groups))
        await sleep(0)
        await alice.end_session(session.ref)
        await reading
        for group in groups:
            expect(not ids(await bob.roster(group)), "all groups of an ended session are left")


async def _read_until_gone(engine: Engine, groups: list[str]) -> None:
    """If one group is seen empty, every group that is read later must be empty."""
    gone = False
    while not gone:
        await sleep(0)  # let other tasks run: an engine in memory may never suspend
        for group in groups:
            empty = not (await engine.roster(group)).members
            expect(empty or not gone, "all members of a session leave in one step")
            gone = gone or empty


async def check_close_ends_no_session(lab: Lab) -> None:
    alice, bob = await lab.client(), await lab.client()
    member = await lab.join(alice, lab.name("closed"))
    await alice.close()
    expect(is_in(member, await bob.roster(member.group)), "close does not end sessions")
    async with expect_raises(EngineUnavailable, "a closed client raises EngineUnavailable"):
        await alice.roster(member.group)


async def check_a_killed_clients_session_ends(lab: Lab) -> None:
    """A killed client's session ends at its TTL, or earlier if the engine proves the death. Other clients go on."""
    alice, bob = await lab.client(), await lab.client()
    group = lab.name("killed")
    session, _, _ = await join_briefly(lab, alice, group)
    heir = await lab.join(bob, group)
    await lab.kill(alice)
    await pass_expiry(lab)
    await lab.until_first(bob, heir)
    expect(not await bob.end_session(session.ref), "a killed client's session ends by its TTL at the latest")


CHECKS = (
    check_guarantees_are_declared,
    check_open_session_is_idempotent,
    check_a_retried_open_renews,
    check_ttl_is_granted_exactly,
    check_a_ttl_out_of_range_is_refused,
    check_a_bad_release_delay_is_refused,
    check_a_renewed_session_lives,
    check_a_session_never_ends_early,
    check_a_silent_session_ends,
    check_release_delay_is_waited_after_silence,
    check_the_holders_ttl_decides,
    check_a_newcomer_ends_nobody_early,
    check_a_session_that_is_over_stays_over,
    check_end_session_from_another_process,
    check_a_garbage_ref_is_refused,
    check_a_ref_is_small_and_secret,
    check_all_groups_of_a_session_end_together,
    check_close_ends_no_session,
    check_a_killed_clients_session_ends,
)
