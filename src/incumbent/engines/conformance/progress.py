"""Checks of progress: after a holder dies, another client leads and writes within a bound."""

from incumbent.engines.api import CellWrite, Engine, Member
from incumbent.engines.conformance.harness import (
    Lab,
    NotApplicable,
    ended_between,
    expect,
    expect_not_overdue,
    first,
    lead_briefly,
    request_id,
)


async def check_a_waiting_client_works_after_the_holder_dies(lab: Lab) -> None:
    """Work resumes within the holder's TTL plus the time by which the engine may expire it late."""
    client = await lab.client()
    holder = await _dead_holder(lab)
    member = await lab.join(client, holder.group)
    await ended_between(lab, client, holder, lab.ttl_s + lab.late_s)
    await _work(client, member)


async def check_short_lived_clients_work_after_the_holder_dies(lab: Lab) -> None:
    """Each client leaves immediately, unless `Entry.expires_in` tells it to wait. The first one that arrives
    after the holder's TTL must do the work, at most one more TTL later."""
    holder = await _dead_holder(lab)
    previous_s, delay_s = lab.now_s(), 0.0
    expired_s = previous_s + lab.ttl_s + lab.late_s
    while True:
        arrived_s = lab.now_s()
        client = await lab.client()
        session = await lab.session(client)
        member = await client.join(session, holder.group, request_id(), b"")
        head = (await client.roster(holder.group)).members[0]
        if head.id == member.id:
            break
        if head.expires_in is not None:
            expect(0 <= head.expires_in <= lab.ttl_s + lab.late_s, "expires_in is at most the holder's TTL")
            await ended_between(lab, client, holder, lab.ttl_s + lab.late_s)
            break
        if arrived_s > expired_s and client.guarantees.server_clock == "observer":
            # Engines that were written before the hint existed still conform.
            raise NotApplicable("without Entry.expires_in, short-lived clients never get past a dead holder")
        delay_s = max(delay_s, arrived_s - previous_s - lab.ttl_s / 2)
        sentence = "a dead holder expires although no client stays for a whole TTL"
        expect_not_overdue(lab, arrived_s > expired_s, delay_s, sentence)
        previous_s = arrived_s
        await client.end_session(session.ref)
        await lab.disconnect(client)
        await lab.pass_time(lab.ttl_s / 2)
    await _work(client, member)


async def _dead_holder(lab: Lab) -> Member:
    client = await lab.client()
    holder = (await lead_briefly(lab, client, lab.name("progress"))).member
    await lab.disconnect(client)  # the session stays, as after a host failure
    return holder


async def _work(client: Engine, member: Member) -> None:
    await client.write_cells(member.group, [CellWrite("work", b"done", None)], await first(client, member))
    expect((await client.read_cell(member.group, "work")).value == b"done", "the successor's write is stored")


CHECKS = (
    check_a_waiting_client_works_after_the_holder_dies,
    check_short_lived_clients_work_after_the_holder_dies,
)
