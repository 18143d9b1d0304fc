"""Faults of what a leader believes of itself, and of what it leaves behind."""

from typing import Final

from tests.mutants.mutant import Mutant, Suite, suite

TENURE: Final = "leadership/core/lease.py"
TERM: Final = "leadership/term.py"
KEEPER: Final = "leadership/core/keepalive.py"
POOL: Final = "leadership/core/pool.py"
CAMPAIGN: Final = "leadership/campaign/campaign.py"
ACTIVE_TERM: Final = "leadership/campaign/active_term.py"
CANDIDACY: Final = "leadership/campaign/candidate.py"
TOKENS: Final = "leadership/core/seen_tokens.py"
CONNECT: Final = "leadership/connect.py"
OBSERVE: Final = "leadership/observe.py"
OVERSEER: Final = "leadership/campaign/monitor.py"
WATCHDOG: Final = "guardian/watchdog.py"
OVERLAP: Final = "tests/leadership/core/test_overlap.py"
LOSING: Final = "tests/leadership/core/test_losing.py"
REFUSALS: Final = "tests/leadership/campaign/test_refusals.py"
ESCALATION: Final = "tests/leadership/hosts/test_forced_end.py"
OF_WATCHDOG: Final = "tests/guardian/test_watchdog.py"
OVERSEEING: Final = "tests/leadership/hosts/test_supervision.py"
TELLING: Final = "tests/leadership/hosts/test_listeners.py"
OF_TENURE: Final = "tests/leadership/core/test_lease.py"
OF_CAMPAIGN: Final = "tests/leadership/campaign/test_campaign.py"
OF_MANY: Final = "tests/leadership/campaign/test_many.py"
OF_REAL_TIME: Final = "tests/leadership/hosts/test_real_time.py"
OF_OBSERVE: Final = "tests/leadership/test_observe.py"


def incident(name: str) -> Suite:
    return suite(
        f"tests/incidents/test_incidents.py::test_an_incident_is_reported_as_it_happened[cluster-{name}]"
    )


LEADERS: Final[tuple[Mutant, ...]] = (
    Mutant(
        "the holder keeps no margin for the rates of clocks",
        TENURE,
        "RATE_SLOW // RATE_FAST",
        "RATE_FAST // RATE_FAST",
        (suite(OVERLAP, OF_TENURE),),
        promises=("P14",),
    ),
    Mutant(
        "the lease is counted from the reply",
        KEEPER,
        "await self._engine.renew(self.session)",
        "await self._engine.renew(self.session); self.lease._started_ns = clock.now_ns()",
        (suite(OVERLAP, LOSING),),
        promises=("P10",),
    ),
    Mutant(
        "a session counts from when its opening was answered",
        POOL,
        "        keepalive = SessionKeepalive(\n",
        "        sent_ns = self._environment.clock.now_ns()\n        keepalive = SessionKeepalive(\n",
        (suite(LOSING),),
        promises=("P10",),
    ),
    Mutant(
        "a renewal after the deadline brings leadership back",
        TENURE,
        "        if self.expire_if_due(now_ns):\n            return False\n        self._take(StateChange.RENEWED)",
        "        if not self.leads:\n            return False\n        self._take(StateChange.RENEWED)",
        (suite(OF_TENURE, LOSING),),
        promises=("P12",),
    ),
    Mutant(
        "what remains is read from the lease and not from the term",
        TENURE,
        "        return 0 if self.expire_if_due(now_ns) else self.deadline_ns - now_ns",
        "        return self._lease.deadline_ns - now_ns",
        (suite(OF_TENURE),),
        promises=("P12", "P13"),
    ),
    Mutant(
        "what remains is counted to the whole ttl",
        TENURE,
        "    return ttl_ns * RATE_SLOW // RATE_FAST - lag_ns",
        "    return ttl_ns * 2",
        (suite(OF_TENURE),),
        promises=("P13",),
    ),
    Mutant(
        "the first look does not look at the clock",
        TENURE,
        "            if now_ns >= self.deadline_ns:\n                at_limit",
        "            if False:\n                at_limit",
        (suite(OF_TENURE),),
        promises=("P11", "P28"),
    ),
    Mutant(
        "the clock stands still in suspend",
        "system/clock.py",
        'getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)',
        "time.CLOCK_MONOTONIC",
        (suite("tests/system/test_clock.py"),),
        promises=("P11",),
    ),
    Mutant(
        "the clock is the wall's",
        "system/clock.py",
        "partial(time.clock_gettime_ns, _CLOCK_ID)",
        "lambda: time.time_ns()",
        (suite("tests/engines/local/test_input.py::test_wall_clock_steps_change_nothing"),),
        promises=("P9",),
    ),
    Mutant(
        "a renewal that fails for now ends the session",
        KEEPER,
        "        except TRANSIENT as error:\n            self._attempts.failed(error)\n            self._unconfirmed(number, repr(error))",
        "        except TRANSIENT:\n            self.end(Reason.SESSION_GONE)",
        (suite(LOSING),),
        promises=("P18",),
    ),
    Mutant(
        "the engine's word that a session is over is not taken",
        KEEPER,
        "        except SessionGone:\n            self.end(Reason.SESSION_GONE)\n        except IncarnationChanged as error:\n",
        "        except SessionGone as error:\n            self._unconfirmed(number, repr(error))\n"
        "        except IncarnationChanged as error:\n",
        (suite(LOSING),),
        promises=("P18",),
    ),
    Mutant(
        "an error of an unknown kind ends the renewals without a word",
        KEEPER,
        "        except Exception as error:\n            self._attempts.failed(",
        "        except Exception as error:\n            raise\n            self._attempts.failed(",
        (suite(LOSING),),
        promises=("P19",),
    ),
    Mutant(
        "a stall of the loop goes by another name",
        TENURE,
        "        return Reason.LOOP_STALL if stalled or not self._tried else Reason.RENEW_TIMEOUT",
        "        return Reason.RENEW_TIMEOUT",
        (suite(OF_TENURE, LOSING),),
        promises=("P20",),
    ),
    Mutant(
        "a late answer of an older renewal counts",
        TENURE,
        "        if self._started_ns is None or number != self._number:\n            return False",
        "        if self._started_ns is None:\n            return False",
        (suite(OF_TENURE),),
        promises=("P22",),
    ),
    Mutant(
        "everybody renews at the same age",
        TENURE,
        "        return self._rng.randint(latest_ns - latest_ns // RENEW_EARLY_PARTS, latest_ns)",
        "        return latest_ns",
        (suite(OF_TENURE, OF_MANY),),
        promises=("P23",),
    ),
    Mutant(
        "who tried in vain tries again later each time, without a bound",
        "system/backoff.py",
        "        self._pause_s = min(2 * pause_s, self._max_s)",
        "        self._pause_s = 8 * pause_s",
        (suite(OF_MANY),),
        promises=("P8",),
    ),
    Mutant(
        "the end of a term is told twice",
        ACTIVE_TERM,
        "        self._end_told = True\n",
        "",
        (suite(LOSING, OF_CAMPAIGN, OVERLAP),),
        promises=("P24",),
    ),
    Mutant(
        "the member leaves while the body still runs",
        "leadership/campaign/campaign.py",
        "            self._progressed()\n\n    # --- leaving",
        "            self._progressed()\n            self._active.body.workers.has_ended = True\n            self._start_leaving()\n\n    # --- leaving",
        (suite(LOSING, OF_CAMPAIGN),),
        promises=("P25", "P39"),
    ),
    Mutant(
        "one candidate's campaigns do not wait for each other",
        CAMPAIGN,
        "        await self._queue_lock.acquire()\n",
        "        self._queue_lock.acquire().close()\n",
        (suite(OF_CAMPAIGN),),
        promises=("P6", "P25"),
    ),
    Mutant(
        "the body is not cancelled",
        CAMPAIGN,
        "tell_end()\n            self._cancellation.send()",
        "tell_end()",
        (suite(LOSING),),
        promises=("P27",),
    ),
    Mutant(
        "closing does not end the terms",
        CONNECT,
        "    for campaign in campaigns:\n        campaign.end(Reason.CLOSED)\n",
        "",
        (suite(LOSING),),
        promises=("P29",),
    ),
    Mutant(
        "closing waits for a body without end",
        CONNECT,
        "        async with asyncio.timeout(DRAIN_S_MAX):",
        "        async with asyncio.timeout(None):",
        (suite(f"{LOSING}::test_a_body_that_never_ends_keeps_its_session_from_being_ended"),),
        promises=("P76",),
    ),
    Mutant(
        "a candidate that was cancelled leaves its member behind",
        CAMPAIGN,
        "if queued is not None and not (",
        "if queued is not None and self._active is not None and not (",
        (suite(OF_CAMPAIGN),),
        promises=("P2", "P4"),
    ),
    Mutant(
        "a claim that was made before the wait counts after it",
        TENURE,
        "        return self.is_fresh(now_ns) and now_ns < asked_ns + self.ttl_ns // FRESH_PARTS",
        "        return self.is_fresh(now_ns)",
        (suite(OF_CAMPAIGN, OF_TENURE),),
        promises=("P48",),
    ),
    Mutant(
        "who is first and cannot begin stays first",
        CANDIDACY,
        "own.queued_ns + keepalive",
        "own.queued_ns + 1000 * keepalive",
        (suite(f"{OF_CAMPAIGN}::test_a_candidate_that_is_too_slow_to_begin_stands_back"),),
    ),
    Mutant(
        "a leader that is told something it does not understand leads on",
        OVERSEER,
        "if now_ns >= unclear_until_ns:",
        "if False:",
        (suite(f"{LOSING}::test_answers_that_are_not_understood_are_no_yes"),),
        promises=("P19",),
    ),
    Mutant(
        "a leader whose engine cannot tell who is first leads on",
        OVERSEER,
        "                except Unsupported as error:\n",
        "                except ZeroDivisionError as error:\n",
        (suite(f"{LOSING}::test_an_engine_that_cannot_tell_any_more_ends_the_term_at_once"),),
        promises=("P19",),
    ),
    Mutant(
        "a term may begin with a token that another one had",
        TOKENS,
        "        if highest.number >= at_claim:\n            return False",
        "        return True",
        (suite(f"{REFUSALS}::test_no_term_begins_with_a_token_that_another_had"),),
        promises=("P30", "P31"),
    ),
    Mutant(
        "tokens are remembered by members alone",
        TOKENS,
        " and highest.number >= at_join:",
        ":",
        (suite(f"{REFUSALS}::test_no_term_begins_with_a_token_that_another_had"),),
        promises=("P31",),
    ),
    Mutant(
        "the member leaves while a thread of the leader works on",
        "leadership/hosts/body.py",
        "if not self._body.workers.add(block):",
        "if False:",
        (suite(f"{OF_REAL_TIME}::test_nobody_follows_a_leader_whose_thread_works_on"),),
        promises=("P39",),
    ),
    Mutant(
        "whoever waits, waits for ever on a wake-up that was lost",
        "leadership/campaign/queue_wait.py",
        "CLAIM_AGAIN_S: Final = 30.0",
        "CLAIM_AGAIN_S: Final = 3e9",
        (suite(f"{OF_CAMPAIGN}::test_a_wake_up_that_is_lost_is_made_good"),),
        promises=("P8",),
    ),
    Mutant(
        "a refusal ends the wait of a candidate that had been let in",
        CANDIDACY,
        "                if not self._context.engine_status.was_accepted(self.election):\n",
        "                if error:\n",
        (suite(f"{REFUSALS}::test_who_was_let_in_before_tries_on_until_it_is_mended"),),
    ),
    Mutant(
        "a member that a refused stand made stays",
        "leadership/core/member.py",
        "except NO_MEMBER:",
        "except (NotAllowed, *NO_MEMBER):",
        (suite(f"{REFUSALS}::test_a_member_that_a_refused_stand_made_is_in_nobodys_way"),),
        promises=("P2",),
    ),
    Mutant(
        "a probe's complaint ends nothing",
        OVERSEER,
        "                self._term_state.end(Reason.UNHEALTHY)\n",
        "",
        (suite(OVERSEEING),),
        promises=("P21",),
    ),
    Mutant(
        "a probe that hangs is waited for",
        "leadership/hosts/health_probe.py",
        "        await asyncio.wait({answer}, timeout=self._timeout_s)",
        "        await asyncio.wait({answer})",
        (suite(f"{OVERSEEING}::test_a_probe_that_fails_or_hangs_ends_its_own_term_only"),),
        promises=("P21",),
    ),
    Mutant(
        "a body whose task is gone is waited for",
        "leadership/hosts/hold.py",
        "        self._task.add_done_callback(self._on_task_done, context=Context())\n",
        "",
        (suite(OVERSEEING),),
        promises=("P21",),
    ),
    Mutant(
        "listeners are called on the loop",
        CONNECT,
        "SystemRandom(), dispatcher.tell, clocks.wall_ms, process_identity)",
        "SystemRandom(), wall_ms=clocks.wall_ms, process=process_identity)",
        (suite(TELLING),),
        promises=("P21",),
    ),
    Mutant(
        "what a slow listener missed may be half a term",
        "leadership/hosts/listeners.py",
        "        if term is not None:",
        "        if False:",
        (suite(TELLING),),
        promises=("P24", "P26"),
    ),
    Mutant(
        "a body that runs on after its grace is left alone",
        "leadership/hosts/forced_end.py",
        "self._body.force(self._how,",
        "(self._how,",
        (suite(ESCALATION),),
        promises=("P27",),
    ),
    Mutant(
        "a deadline that was being moved is told after the end",
        "leadership/hosts/forced_end.py",
        "            self._over = True\n",
        "",
        (suite(ESCALATION),),
        promises=("P27",),
    ),
    Mutant(
        "the watchdog is not told while the body drains",
        ACTIVE_TERM,
        "extended: bool) -> None:\n        if self.forced_end",
        "extended: bool) -> None:\n        if extended and self.forced_end",
        (suite(ESCALATION),),
        promises=("P39",),
    ),
    Mutant(
        "force waits for the log",
        "leadership/support/environment.py",
        "    telling.join(LOG_S_MAX)",
        "    telling.join()",
        (suite(ESCALATION),),
        promises=("P27",),
    ),
    Mutant(
        "the grace is taken from nobody's lease",
        TENURE,
        "        deadline_ns = self._lease.deadline_ns - self._lease.hold_ns + self.lasts_ns",
        "        deadline_ns = self._lease.deadline_ns",
        (suite(ESCALATION),),
        promises=("P27",),
    ),
    Mutant(
        "a body that drains is forced as after a loss",
        TENURE,
        "        if self.ended_ns is None or self.reason in RELEASED:",
        "        if self.ended_ns is None:",
        (suite(ESCALATION),),
        promises=("P39",),
    ),
    Mutant(
        "a released deadline kills all the same",
        WATCHDOG,
        "                if deadline_ns == RELEASED:",
        "                if False:",
        (suite(OF_WATCHDOG),),
        promises=("P27",),
    ),
    Mutant(
        "a stalled watchdog overlooks an order that came in time",
        WATCHDOG,
        "now_ns >= earliest_ns",
        "_now_ns() >= earliest_ns",
        (suite(f"{OF_WATCHDOG}::test_an_order_that_arrives_during_a_stall_counts"),),
    ),
    Mutant(
        "the end of orders takes every deadline back",
        WATCHDOG,
        "                if not self._deadlines:",
        "                if True:",
        (suite(OF_WATCHDOG),),
        promises=("P27",),
    ),
    Mutant(
        "a watchdog that hears nothing acts on what it knows",
        "guardian/watchdog_client.py",
        "            process.kill()  # before it acts on the old deadline\n",
        "",
        (
            suite(
                f"{OF_WATCHDOG}::test_a_watchdog_that_does_not_listen_is_killed_before_it_acts_on_what_it_knows"
            ),
        ),
        promises=("P27",),
    ),
    Mutant(
        "a forked child has a say in who is killed",
        "guardian/watchdog_client.py",
        "        self._forked = True\n",
        "",
        (suite(OF_WATCHDOG),),
        promises=("P75",),
    ),
    Mutant(
        "a block in a thread is left when it is cancelled",
        "system/portal.py",
        "                self.cancelled = True\n                self.on_cancelled()",
        "                raise",
        (suite("tests/leadership/blocking/test_blocking.py"),),
        promises=("P28", "P39"),
    ),
    Mutant(
        "a block whose thread is gone is waited for",
        "leadership/hosts/block.py",
        "return bool(self._manager) or",
        "return True or",
        (
            suite(
                "tests/leadership/blocking/test_blocking.py::test_a_thread_that_ends_without_leaving_its_block_is_released"
            ),
        ),
        promises=("P21",),
    ),
    Mutant(
        "who is not well stands all the same",
        CAMPAIGN,
        "        if self._candidacy.probe is not None:\n            await self._until_healthy(self._candidacy.probe)\n",
        "",
        (suite(OVERSEEING),),
        promises=("P43",),
    ),
    Mutant(
        "work: a context manager has no time to stop before the lease expires",
        "leadership/campaign/work.py",
        "timer.reserve_time_to_stop()",
        "pass",
        (suite("tests/leadership/campaign/test_work.py::test_slow_stop_ends_before_the_successor_starts"),),
    ),
    Mutant(
        "work: a context manager is not exited",
        "leadership/campaign/work.py",
        "stack.aclose()",
        "asyncio.sleep(0)",
        (suite("tests/leadership/campaign/test_work.py::test_context_manager_is_entered_for_each_term"),),
    ),
    Mutant(
        "work: the process outlives its term",
        "leadership/campaign/work.py",
        "            if exit_now is not None:\n",
        "            if False:\n",
        (suite("tests/leadership/campaign/test_work.py::test_process_exits_with_its_term[raises]"),),
    ),
    Mutant(
        "work: a blocked event loop prevents the exit",
        "leadership/campaign/work.py",
        "else OnStuck.EXIT,",
        "else None,",
        (suite("tests/leadership/campaign/test_work.py::test_process_exits_with_its_term[blocks the loop]"),),
    ),
    Mutant(
        "work begins beside its standby",
        "leadership/campaign/run.py",
        "                await waiting.stop()\n",
        "",
        (suite("tests/leadership/campaign/test_run.py"),),
        promises=("P25",),
    ),
    Mutant(
        "an observer is shown what it was shown before",
        OBSERVE,
        "            if last != [sighting]:",
        "            if True:",
        (suite(OF_OBSERVE),),
        promises=("P26", "P36"),
    ),
    Mutant(
        "an observer is shown a lower token",
        OBSERVE,
        "                if sighting.token < token_max:",
        "                if False:",
        (suite(OF_OBSERVE),),
        promises=("P37",),
    ),
    Mutant(
        "an observer that lost contact is shown the last leader",
        OBSERVE,
        "            if last != [sighting]:",
        "            if state is not None and last != [sighting]:",
        (suite(OF_OBSERVE),),
        promises=("P36",),
    ),
    Mutant(
        "a forked child believes that it leads",
        "leadership/core/term_state.py",
        "        self.forked = True\n        self.until_ns = 0\n",
        "",
        (suite("tests/leadership/hosts/test_real_time.py"),),
        promises=("P75",),
    ),
    Mutant(
        "incidents: a paused leader's term ends a second before its deadline",
        ACTIVE_TERM,
        "min(self.ended_ns, self.state.deadline_ns)) // NS_PER_MS",
        "min(self.ended_ns, self.state.deadline_ns - 10**9)) // NS_PER_MS",
        (incident("pauses"),),
    ),
    Mutant(
        "incidents: a term that ended during an outage ends when that is recorded",
        "leadership/reports/history_writer.py",
        "self._note(election, end, LAST_WORDS_S)",
        "self._note(election, lambda records: end(records, ended_ms=self._wall_ms()), LAST_WORDS_S)",
        (incident("outage"),),
    ),
    Mutant(
        "incidents: the gap after a killed leader has no bounds",
        "leadership/state/history.py",
        "None, record.began_ms - before.ended_after_ms",
        "None, None",
        (incident("kills"),),
    ),
    Mutant(
        "incidents: hung work is reported as about to stop",
        "leadership/reports/explanation.py",
        "if first.ended != Reason.STUCK and ago_ms < STUCK_AFTER_MS:",
        "if True:",
        (incident("hang"),),
    ),
    Mutant(
        "incidents: the history omits the error of failed work",
        ACTIVE_TERM,
        "                error=self.body.error,\n                finished=",
        "                finished=",
        (incident("crash_loop"),),
    ),
)
