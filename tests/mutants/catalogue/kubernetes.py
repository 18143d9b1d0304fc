"""Faults of the engine on Kubernetes: what the Lease's version, the order of its steps, and the observer's clock are for."""

from __future__ import annotations

from typing import Final

from tests.mutants.mutant import Mutant, suite

PLACE: Final = "engines/kubernetes/"
ENGINE: Final = suite("tests/engines/test_kubernetes_engine.py")
TURNS: Final = suite("tests/engines/test_kubernetes_turns.py")
CLAIMS: Final = PLACE + "claims.py"
TROUBLE: Final = suite("tests/engines/test_kubernetes_trouble.py")
LATE: Final = suite(
    "tests/engines/test_kubernetes_trouble.py::test_what_arrives_after_a_later_leave_is_deleted"
)
RESTORES: Final = suite("tests/engines/test_kubernetes_restores.py")
REFUSALS: Final = suite("tests/engines/test_kubernetes_refusals.py")

KUBERNETES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "who took the Lease does not look again",
        CLAIMS,
        "        taken = await leases.update(_taken(election, me, token, member.group))\n"
        "        return await self._look_again(leases, member, taken, cell)",
        "        await leases.update(_taken(election, me, token, member.group))\n"
        "        return Claimed(member, token)",
        (TROUBLE,),
        promises=("P1", "P48"),
    ),
    Mutant(
        "a join that got stuck on its way to an API server brings back a member that has left",
        PLACE + "engine.py",
        "                await leases.delete(lease)\n",
        "                pass\n",
        (LATE,),
        promises=("P2",),
    ),
    Mutant(
        "who joins a group again is taken for a join that came late",
        PLACE + "engine.py",
        "        self._left.get(joining.session, set()).discard(joining.name)\n",
        "",
        (LATE,),
        promises=("P3",),
    ),
    Mutant(
        "a leave that comes late makes who joined again one that has left",
        PLACE + "engine.py",
        "        if made is not None and joined_of(made) != member.revision:\n",
        "        if made is None:\n",
        (LATE,),
        promises=("P3",),
    ),
    Mutant(
        "a foreign holder is waited for a second",
        PLACE + "leases.py",
        "    return FOREIGN_DURATION_NS if seconds is None else int(seconds) * NS",
        "    return NS",
        (ENGINE,),
        promises=("P15",),
    ),
    Mutant(
        "what is seen for the first time is taken for ancient",
        PLACE + "observed.py",
        "        self._seen[name] = (record, self._clock.now_ns(), known is not None)",
        "        self._seen[name] = (record, self._clock.now_ns() if known else 0, known is not None)",
        (ENGINE,),
        promises=("P17",),
    ),
    Mutant(
        "the mark does not compare the version",
        PLACE + "ending.py",
        "        return await leases.update(changed(lease, annotations=marks))",
        "        return await leases.update(changed(await leases.get(name_of(lease)), annotations=marks))",
        (ENGINE,),
        promises=("P10", "P12"),
    ),
    Mutant(
        "our annotations make a foreign holder ours",
        PLACE + "leases.py",
        '    return holder if holder and notes(election).get(HOLDER) == holder else ""',
        '    return notes(election).get(HOLDER, "")',
        (ENGINE,),
        promises=("P18", "P33"),
    ),
    Mutant(
        "a guard compares no token",
        PLACE + "cell_store.py",
        " or token_of(election) != claimed.token",
        "",
        (TROUBLE,),
        promises=("P33",),
    ),
    Mutant(
        "a token need not rise",
        CLAIMS,
        "    if election is not None and token <= token_of(election):",
        "    if False:",
        (ENGINE,),
        promises=("P30", "P32"),
    ),
    Mutant(
        "a raised incarnation ends no term on Kubernetes",
        CLAIMS,
        "    if snapshot.raised_at > member.revision:",
        "    if False:",
        (ENGINE,),
        promises=("P31",),
    ),
    Mutant(
        "a revision that goes back is not noticed",
        PLACE + "history.py",
        "        if is_older or found < asked_at:",
        "        if is_older:",
        (RESTORES,),
        promises=("P31",),
    ),
    Mutant(
        "a write of cells whose answer was lost is done again",
        PLACE + "cell_store.py",
        "        if step.based_on is not None:\n            became",
        "        if False:\n            became",
        (TROUBLE,),
        promises=("P3",),
    ),
    Mutant(
        "Retry-After is not waited for",
        PLACE + "client.py",
        "await self._pause(RETRY_AFTER_DEFAULT_S if wait_s is None else wait_s, refused)",
        "await self._pause(0.0, refused)",
        (TROUBLE,),
        promises=("P49",),
    ),
    Mutant(
        "a conflict on a renewal ends the session",
        PLACE + "engine.py",
        "            self._remember(await self._live_session(leases, reference.name, reference.uid))\n            raise\n",
        '            raise SessionGone("conflict") from None\n',
        (ENGINE,),
        promises=("P49",),
    ),
    Mutant(
        "a group's name is always its Lease's",
        PLACE + "leases.py",
        "    return ELECTION + hashed(group)",
        "    return group.lower()",
        (ENGINE,),
        promises=("P5",),
    ),
    Mutant(
        "who took the Lease at once does not look again",
        CLAIMS,
        "        after = await self.groups.seen(member.group, version_of(taken))\n",
        "        after = None\n        return Claimed(member, token)\n",
        (TROUBLE,),
        promises=("P1", "P48"),
    ),
    Mutant(
        "an incarnation that was raised while the Lease was taken at once is not seen",
        CLAIMS,
        " and after.raised_at <= member.revision",
        "",
        (TROUBLE,),
        promises=("P31",),
    ),
    Mutant(
        "who is not the first takes a free Lease at once",
        CLAIMS,
        " or before.members[0] is not me",
        "",
        (TURNS,),
        promises=("P7",),
    ),
    Mutant(
        "a view in which a session was silent is believed",
        PLACE + "group_reader.py",
        " or self._over(snapshot):\n                return None",
        ":\n                return None",
        (TURNS,),
        promises=("P1",),
    ),
    Mutant(
        "who let go to leave is not known to have left",
        PLACE + "ending.py",
        "            await leases.update(released(found, left))",
        "            await leases.update(released(found))",
        (TURNS,),
        promises=("P12",),
    ),
    Mutant(
        "a label makes a holder whose revision is not written down look gone",
        PLACE + "snapshot.py",
        "        return self.identity == holder or ",
        "        return self.identity == holder or False and ",
        (TURNS,),
        promises=("P49",),
    ),
    Mutant(
        "whom the API server refuses after the join stays a member",
        PLACE + "engine.py",
        "                await leases.delete(joining.made)  # the caller never learns of this member\n",
        "",
        (TURNS,),
        promises=("P2",),
    ),
    Mutant(
        "a Lease that is older than it was proves no restore",
        PLACE + "history.py",
        "        if is_older or found < asked_at:",
        "        if found < asked_at:",
        (RESTORES,),
        promises=("P31",),
    ),
    Mutant(
        "a restore is forgotten when others have made up for the lost revisions",
        PLACE + "history.py",
        "        return incarnation >= self._needs",
        "        return True",
        (RESTORES,),
        promises=("P31",),
    ),
    Mutant(
        "a view of a restored server is believed",
        PLACE + "group_reader.py",
        "            if not self._history.admits(snapshot.incarnation) or ",
        "            if ",
        (RESTORES, TURNS),
        promises=("P31",),
    ),
    Mutant(
        "a token is of the Lease's own version, also after a restore",
        CLAIMS,
        "    revision = max(snapshot.revision, 0 if election is None else version_of(election))",
        "    revision = snapshot.revision if election is None else version_of(election)",
        (RESTORES,),
        promises=("P31",),
    ),
    Mutant(
        "a renewal does not notice that etcd was restored",
        PLACE + "engine.py",
        " and version_of(lease) < version_of(known):",
        " and False:",
        (RESTORES,),
        promises=("P31",),
    ),
    Mutant(
        "client-go's candidates are told to wait for the TTL alone",
        PLACE + "leases.py",
        "    return whole_seconds(duration_ns) + 1",
        "    return whole_seconds(duration_ns)",
        (ENGINE,),
        promises=("P15",),
    ),
    Mutant(
        "a 404 of a load balancer is a Lease that is gone",
        PLACE + "refusals.py",
        '    if said.get("kind") != "Status":',
        '    if said.get("kind") != "Status" and code == 404:\n        return NotThere()\n    if said.get("kind") != "Status":',
        (REFUSALS,),
        promises=("P18",),
    ),
    Mutant(
        "what worked before and is refused for a while ends a candidacy",
        PLACE + "client.py",
        "        if verb in self.done and isinstance(error, NotAllowed | InvalidInput):",
        "        if False:",
        (REFUSALS,),
        promises=("P18",),
    ),
)
