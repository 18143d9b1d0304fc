"""Faults that keep elections safe but stop the work, and faults in the handling of dead holders."""

from tests.mutants.mutant import WHOLE, Mutant, suite

CLIENTS = "tests/engines/test_short_lived_clients.py::"
DEAD_ON_POSTGRES = suite(CLIENTS + "test_a_dead_holder_is_recognised[postgresql-None]")
WRONG_CLOCK = CLIENTS + "test_a_wrong_timestamp_never_ends_a_session"

PROGRESS = (
    Mutant(
        "progress: a process leads but does nothing for 10 s",
        "leadership/campaign/campaign.py",
        "        return Term(\n",
        "        await asyncio.sleep(10)\n        return Term(\n",
        (WHOLE,),
        promises=("P80",),
    ),
    Mutant(
        "progress: a cron job gives up behind a dead holder",
        "leadership/campaign/candidate.py",
        ' and engine.guarantees.server_clock != "observer":',
        ":",
        (suite("tests/torture/engines/test_slices.py::test_a_slice_of_torture_is_survived[kubernetes]"),),
        promises=("P80",),
    ),
    Mutant(
        "progress: a timeout is not extended for a dead holder",
        "leadership/campaign/wait_limit.py",
        "        limit.extend(expires_in)",
        "        limit.extend(None)",
        (DEAD_ON_POSTGRES,),
        promises=("P80",),
    ),
    Mutant(
        "progress: PostgreSQL clients wait for live holders",
        "engines/postgres/queries.py",
        'recently_renewed=words[6] == "1"',
        "recently_renewed=False",
        (suite(CLIENTS + "test_a_live_holder_does_not_delay_anybody[postgresql]"),),
    ),
    Mutant(
        "progress: an old timestamp ends a PostgreSQL session",
        "engines/postgres/engine.py",
        "                members.append(replace(entry, expires_in=left_ns / NS))",
        "                await self._call(queries.end_session(session.id))",
        (suite(WRONG_CLOCK + "[postgresql-2001]"),),
        promises=("P17",),
    ),
    Mutant(
        "progress: an old timestamp ends a Kubernetes session",
        "engines/kubernetes/observed.py",
        "        return is_ending(session) or ",
        "        return is_ending(session) or not recently_renewed(session) or ",
        (suite(WRONG_CLOCK + "[kubernetes-2001]"),),
        promises=("P17",),
    ),
)
