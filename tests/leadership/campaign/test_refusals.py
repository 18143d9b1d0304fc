"""Engines that refuse, fail for long, or were restored: candidates go on trying, and the log says what is wrong."""

import asyncio
import logging

import pytest

from incumbent.errors import (
    EngineError,
    EngineUnavailable,
    IncarnationChanged,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    ProtocolViolation,
    Unsupported,
)
from incumbent.leadership.reasons import Reason
from incumbent.leadership.reports.leader import Leader
from incumbent.leadership.support.engine_status import LASTING_S, TOLD_AGAIN_S, EngineStatus
from incumbent.leadership.term import Term
from incumbent.system.clock import BoottimeClock
from tests.engines.stranger import StrangerEngine
from tests.leadership.lab import TTL_S, Lab, cut, lead_until_lost, mend, until
from tests.sim.loop import Simulation, simulate


def refuse(engine: StrangerEngine, error: Exception, *methods: str) -> None:
    """From now on these calls raise this error, until `mend`."""

    async def answer(method: str) -> None:
        if method in methods:
            raise error.with_traceback(None)

    engine.on_request = answer


def told(caplog: pytest.LogCaptureFixture, level: int = logging.ERROR) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == level]


# --- tokens never fall within the life of a process -------------------------------------------------------------------


@pytest.mark.parametrize("seen_by", ["claim", "roster"])
@pytest.mark.parametrize("behind", [0, 3], ids=["the same token", "a lower one"])
def test_no_term_begins_with_a_token_that_another_had(
    seen_by: str, behind: int, caplog: pytest.LogCaptureFixture
) -> None:
    """P30, P31: the server was restored, and its engine did not notice. Leading begins when tokens are above all that
    were seen."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        lab.store.revision = 1000
        async with lab.connect() as cluster, lab.connect() as other:
            leading = cluster if seen_by == "claim" else other
            async with leading.election("e", candidate="a").campaign() as term:
                assert isinstance(await cluster.election("e").leader(), Leader)
            await asyncio.sleep(1)  # what is written of the term's end raises the revision, too
            lab.store.revision = term.token - 1 - behind
            caplog.clear()
            terms: list[Term] = []
            info = asyncio.create_task(lead_until_lost(cluster.election("e").campaign(), terms))
            await until(lambda: told(caplog))
            assert not terms
            (line,) = told(caplog)
            assert "incumbent engine bump" in line
            assert str(term.token) in line
            assert not lab.members(), "who refuses to lead does not stand in the way"
            lab.store.revision = 2000
            await until(lambda: terms)
            assert terms[0].token > term.token
            assert any(line.startswith("the engine works again") for line in told(caplog, logging.WARNING))
            info.cancel()

    simulate(story)


def test_a_claim_made_again_gives_its_token_again() -> None:
    """The lease is not fresh, so the claim is repeated. The same token is no reason for doubt."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            engine.fail_next("stand", OutcomeUnknown("reply lost"), after_effect=True, times=3)
            engine.fail_next("claim", OutcomeUnknown("reply lost"), after_effect=True, times=3)
            async with cluster.election("e").campaign() as term:
                assert isinstance(await cluster.election("e").leader(), Leader)
                lab.store.lose_watches()
                await asyncio.sleep(TTL_S)
                assert term.is_valid

    simulate(story)


def test_an_answer_that_was_long_on_its_way_is_no_restore(caplog: pytest.LogCaptureFixture) -> None:
    """Another candidate led meanwhile and was seen. The old claim is worthless, and the engine was not restored."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        async with lab.connect(engine) as cluster, lab.connect() as other:

            async def late(method: str) -> None:
                if method == "stand":
                    engine.on_reply = None
                    (member,) = lab.store.groups["e"].members
                    lab.store.remove("e", member.id, member.revision)
                    async with other.election("e", candidate="b").campaign():
                        assert isinstance(await cluster.election("e").leader(), Leader)

            engine.on_reply = late
            info = asyncio.create_task(lead_until_lost(cluster.election("e").campaign(), terms))
            await until(lambda: terms)
            assert told(caplog) == []
            info.cancel()

    simulate(story)


# --- errors that pass by themselves -----------------------------------------------------------------------------------


def test_an_error_that_lasts_is_told_once_and_again_slowly_and_when_it_has_passed(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Many candidates meet it, and the log has one line."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        async with lab.connect(engine) as cluster:
            refuse(engine, EngineUnavailable("the disk is full"), "stand")
            info = [
                asyncio.create_task(lead_until_lost(cluster.election(name).campaign(), terms))
                for name in "abcdefgh"
            ]
            await asyncio.sleep(LASTING_S - 1)
            assert told(caplog) == []
            await asyncio.sleep(4)
            assert len(told(caplog)) == 1
            assert "the disk is full" in told(caplog)[0]
            await asyncio.sleep(2 * TOLD_AGAIN_S + 5)
            assert len(told(caplog)) == 3
            mend(engine)
            await until(lambda: len(terms) == len(info))
            assert [line for line in told(caplog, logging.WARNING) if "the disk is full" in line] == [
                line for line in told(caplog, logging.WARNING) if line.startswith("the engine works again")
            ]
            for task in info:
                task.cancel()

    simulate(story)


# --- refusals ---------------------------------------------------------------------------------------------------------

REFUSALS = [NotAllowed("GRANT it"), Unsupported("use another"), ProtocolViolation("<html>"), EngineError("?")]


@pytest.mark.parametrize("method", ["open_session", "stand"])
@pytest.mark.parametrize("error", REFUSALS, ids=lambda error: type(error).__name__)
def test_who_was_never_let_in_hears_it_at_once(error: Exception, method: str) -> None:
    """A wrong password or a missing right. No member remains."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            engine.fail_next(method, error, after_effect=method == "stand" and isinstance(error, NotAllowed))
            with pytest.raises(type(error)):
                await lead_until_lost(cluster.election("e").campaign(), [])
            await until(lambda: not lab.members())

    simulate(story)


@pytest.mark.parametrize("method", ["open_session", "stand", "claim"])
@pytest.mark.parametrize("error", [*REFUSALS, KeyError("a bug")], ids=lambda error: type(error).__name__)
def test_who_was_let_in_before_tries_on_until_it_is_mended(
    error: Exception, method: str, caplog: pytest.LogCaptureFixture
) -> None:
    """P2: a member that the refused join may have made is removed. A session that only this candidate uses is ended for
    that."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        async with lab.connect(engine) as cluster, lab.connect() as other:
            async with cluster.election("e").campaign():
                pass
            (session,) = lab.store.sessions
            lab.store.end_session(session)
            async with other.election("e", candidate="b").campaign():
                refuse(engine, error, method)
                info = asyncio.create_task(lead_until_lost(cluster.election("e").campaign(), terms))
                for _ in range(10):
                    await asyncio.sleep(10)
                    lab.store.lose_watches()
                assert not info.done()
            assert [line for line in told(caplog) if str(error) in line]
            assert len(told(caplog)) <= 2
            mend(engine)
            await until(lambda: terms)
            info.cancel()

    simulate(story)


def test_an_error_whose_numbers_change_is_told_once(caplog: pytest.LogCaptureFixture) -> None:
    async def story(sim: Simulation) -> None:
        engine_status = EngineStatus(BoottimeClock())
        for token in range(100):
            engine_status.failed(f"token {token} fell", 0.0, "e: ", None)
        assert len(told(caplog)) == 1
        engine_status.passed("token 7 fell")
        assert caplog.messages[-1].startswith("the engine works again")

    simulate(story)


def test_an_election_that_was_never_open_to_this_client_is_refused_at_once() -> None:
    """Although the client leads another one."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster, cluster.election("free").campaign():
            refuse(engine, NotAllowed("no rule admits it"), "stand")
            with pytest.raises(NotAllowed):
                async with asyncio.timeout(1), cluster.election("orders").campaign():
                    pass

    simulate(story)


def test_one_refusal_of_a_thousand_elections_is_one_line(caplog: pytest.LogCaptureFixture) -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            elections = [cluster.election(f"e{n}") for n in range(100)]
            for election in elections:
                async with election.campaign():
                    pass
            refuse(engine, NotAllowed("GRANT it"), "stand")
            info = [asyncio.create_task(lead_until_lost(each.campaign(), [])) for each in elections]
            await asyncio.sleep(60)
            assert len(told(caplog)) == 1
            for task in info:
                task.cancel()

    simulate(story)


@pytest.mark.parametrize("shared", [False, True], ids=["alone", "beside another election"])
def test_a_member_that_a_refused_stand_made_is_in_nobodys_way(*, shared: bool) -> None:
    """P2: the engine made the member and then refused the rest."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster, lab.connect() as other:
            others: list[Term] = []
            beside = None
            if shared:
                beside = asyncio.create_task(lead_until_lost(cluster.election("f").campaign(), others))
                await until(lambda: others)
            engine.fail_next("stand", NotAllowed("no right to publish"), after_effect=True)
            info = asyncio.create_task(lead_until_lost(cluster.election("e").campaign(), []))
            await until(lambda: engine.calls.count("stand") == 1 + shared)
            async with asyncio.timeout(1), other.election("e").campaign():
                pass
            if beside is not None:
                assert others[0].is_valid
                beside.cancel()
            info.cancel()
            await asyncio.gather(info, return_exceptions=True)

    simulate(story)


def test_a_wrong_value_ends_a_campaign_always() -> None:
    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        async with lab.connect(engine) as cluster:
            async with cluster.election("e").campaign():
                pass
            engine.fail_next("stand", InvalidInput("name", "is not liked", "use another"))
            with pytest.raises(InvalidInput):
                await lead_until_lost(cluster.election("e").campaign(), [])

    simulate(story)


# --- an engine that was restored ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("method", ["open_session", "claim", "stand", "renew"])
def test_an_engine_that_went_back_is_told_of_with_what_helps(
    method: str, caplog: pytest.LogCaptureFixture
) -> None:
    """One line with the remedy, and few sessions."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        async with lab.connect(engine) as cluster:

            async def work(term: Term) -> None:
                terms.append(term)
                await asyncio.Event().wait()

            info = asyncio.create_task(cluster.election("e").run(work))
            await until(lambda: terms)
            calls = ("open_session", "stand", "claim") if method == "renew" else (method,)
            refuse(engine, IncarnationChanged("the data is gone"), method, *calls)
            lab.store.end_session(next(iter(lab.store.sessions)))
            opened = engine.calls.count("open_session")
            await asyncio.sleep(120)
            assert not terms[-1].is_valid
            assert terms[0].reason in (Reason.ENGINE_RESET, Reason.EVICTED, Reason.SESSION_GONE)
            assert engine.calls.count("open_session") - opened < 30
            if method != "claim":  # a stand alone claims, too
                (line,) = told(caplog)
                assert "the data is gone" in line
                assert "incumbent engine bump" in line
            before = len(terms)
            mend(engine)
            await until(lambda: len(terms) > before or terms[-1].is_valid)
            info.cancel()

    simulate(story)


def test_cut_off_is_no_refusal() -> None:
    """A new candidate waits for an engine that is not available yet."""

    async def story(sim: Simulation) -> None:
        lab = Lab(sim)
        engine = lab.engine()
        terms: list[Term] = []
        async with lab.connect(engine) as cluster:
            cut(engine)
            info = asyncio.create_task(lead_until_lost(cluster.election("e").campaign(), terms))
            await asyncio.sleep(100)
            mend(engine)
            await until(lambda: terms)
            info.cancel()

    simulate(story)
