"""Where today's source differs on purpose from what a release's tests expect. Also a pytest plugin for those tests.

The accepted reasons are wording, a wrong result that was corrected, and a race or a set-up in the test itself. Any other
difference is a fault of the product.
"""

import pytest

MOVED_IN_BENCH = {"../bench/dashboard.py": {"rules.member_value": "state.member_value"}}  # an internal module
LAST_RUN = {"web-1.*On time": "web-1.*Succeeded"}
VERDICTS = {
    "cli/test_doctor.py": {
        "nsuitable for elections": "nno fault found; add --write to check that this user can lead"
    },
    "cli/test_listing.py": {
        'output.out == "done\\n"': 'output.out == ("paused\\n" if is_empty else "done\\n")'
    },
}
REWORDED = {
    "0.3.0": {
        **VERDICTS,
        **MOVED_IN_BENCH,
        "cli/test_certificates.py": {
            "no candidate stands": "There are no candidates.",
            "voter: is missing": "voter: at least one",
            "two certificates have one name": "same name",
        },
        "cli/test_cli.py": {
            "is not JSON": "is not valid JSON",
            '"incumbent: line 1"': 'f"incumbent: {tmp_path}/h, line 1"',
        },
        "cli/test_elections.py": {
            "nobody leads: there is no candidate; a process that cannot join the queue says why in its log": (
                "There is no leader, because there are no candidates. Start one or, if one is running, check its log."
            ),
            "no candidate stands": "There are no candidates.",
            "no_leader: nobody leads": "no_leader: there is no leader",
            "give its name": "pass its name",
            "there is no candidate": "there are no candidates",
            '"right" in': '"permission" in',
            "who leads is not known": "leader is unknown",
            "leads: it is first, and another library's candidate": "leads. It is another library's candidate.",
        },
        "contrib/test_kubernetes.py": {
            "Give this user the verbs get and update on it": "verbs get and update"
        },
        "dashboard/test_browser.py": {
            "paused by ada: {HOSTILE}": "paused by ada ({HOSTILE})",
            "paused by ada: maintenance": "paused by ada (maintenance)",
            "Nobody leads: there is no candidate": "There is no leader, because there are no candidates",
            "Start a candidate": "Start one",
            r"Out of sync\d": r"Down\d",
            **LAST_RUN,
        },
        "dashboard/test_options.py": {
            "give both": "pass both",
            "not loopback": "loopback",
            "elections only": "elections demo",
        },
        "fencing/suite.py": {"is one inside the other": "check for nested writes"},
        "fencing/test_files.py": {
            r"give .*/notes\.lock free in": r"release .*/notes\.lock within",
            "is no directory": "is not a directory",
            "is no regular file": "is not a regular file",
            "was deleted meanwhile": "was deleted during the write",
        },
        "fencing/test_memory.py": {"did not end in": "did not finish in"},
        "fencing/test_postgres.py": {"is inside a transaction already": "is already in a transaction"},
        "fencing/test_redis.py": {
            "before it are done": "before it were applied",
            "refused the write": "rejected the write",
            "and no answer came": "but no response arrived",
        },
        "fencing/test_sqlite.py": {
            "not free in": "timed out after",
            "is inside a transaction": "is already in a transaction",
            "held the database": "kept the database locked",
        },
        "leadership/test_operations.py": {"give one of": "use one of"},
        "leadership/test_refusals.py": {"over after": "the engine works again after"},
        "recipes/partition_logs/test_faults.py": {r"[1-9]\d* records are dropped": "dropped [1-9]"},
        "recipes/partition_logs/test_nodes.py": {
            "give 0 to 5": "from 0 to 5",
            "program failed": "service",
            "is not 'lines'": "serves 'lines'",
        },
        "recipes/standby/test_check.py": {
            "order 30, b'all 1', gives": "command 30, b'all 1', returns",
            "order 2, b'1', gives": "command 2, b'1', returns",
            "after order 70": "after command 70",
            "gives other bytes": "returns different bytes",
        },
        "recipes/standby/test_recovery.py": {"are set aside": "aside-N"},
        "recipes/standby/test_standby.py": {"of another history": "from before a replica was forced"},
        "recipes/test_partitions.py": {
            "1 of at least 3 nodes": "1 of the 3 required nodes",
            '"d lives"': '"d is running"',
            "process called a lives": "process is running as a",
        },
        "recipes/test_semaphore.py": {"and 's' has 2": "but 's' was created with 2"},
        "run/test_command.py": {
            "what systemd-run starts": "processes started by systemd-run",
            "do not fit into a TTL of 4 s; give": "is too long for a TTL of 4 s; use",
            "behind, which has 0.5 s to end": "running, which has 0.5 s to exit",
        },
        "run/test_cut_off.py": {"has not answered": "has not responded"},
        "run/test_proof.py": {"lives on after SIGKILL": "survived SIGKILL"},
        "surroundings/test_embedded.py": {
            "only the TTL protects": "failover after a crash waits for the TTL"
        },
        "surroundings/test_surroundings.py": {"is gone, as after": "is missing, as it is after"},
    },
    "0.4.0": {
        **VERDICTS,
        **MOVED_IN_BENCH,
        "contrib/test_apscheduler_asyncio.py": {
            "may overlap with the next leader's runs": "count toward the next leader's max_instances"
        },
        "dashboard/test_browser.py": LAST_RUN,
    },
    "0.5.0": {**VERDICTS, "dashboard/test_browser.py": LAST_RUN},
    "0.6.0": {
        **VERDICTS,
        "dashboard/test_browser.py": LAST_RUN,
        # An internal constant has moved, so these tests wait for its default.
        "recipes/standby/test_changed_code.py": {'"COMPARE_S", 0.5)': '"COMPARE_S", 0.5, raising=False)'},
    },
    "0.7.0": {**VERDICTS, "dashboard/test_browser.py": LAST_RUN},
}
"""By release and file: the expected text that has changed, and its replacement. These tests still have to pass."""

# Terms now survive too many of this test's outages.
LONGER_OUTAGES = {"recipes/test_schedule.py": {"uniform(1, 2 * TTL_S)": "uniform(1, 3 * TTL_S)"}}
# uvicorn waits this long for a worker that dies during a check, and the tests wait only 30 s for its replacement.
RACES_IN_BOTH = {"contrib/server.py": {"healthcheck 30": "healthcheck 15"}, **LONGER_OUTAGES}
# A test removes a caller from the queue while it takes a free slot. Only one with a history is still in the queue then.
IN_THE_QUEUE = {
    "recipes/test_semaphore.py": {
        '"s", 2, holder="a"), Semaphore': '"s", 2, holder="a", history=True), Semaphore'
    }
}
# gunicorn's gevent worker patches after `post_fork`, which ends a thread that is importing a module just then.
AFTER_THE_PATCH = {
    "post_fork = lambda server, worker: start()": (
        'if "gevent" in os.sys.argv: post_worker_init = lambda worker: start()\n'
        "else: post_fork = lambda server, worker: start()"
    )
}
# AnyIO's threads now belong to a pool.
THREAD_POOL = {
    "import WorkerThread": "import WorkerThreadPool, _threadpool",
    "WorkerThread.MAX_IDLE_TIME": "_threadpool.max_idle_time",
}
# A route holds the lock until a pool's thread ends, and the next request could wait for the lock in that very thread.
RETIRING_THREAD = {
    "hosts/apps/fastapi_app.py": {
        **THREAD_POOL,
        "def holding():": (
            "def retiring():\n"
            "    with account.lock.hold():\n"
            "        threading.current_thread().pool = WorkerThreadPool(max_idle_time=0)\n"
            "        yield threading.current_thread()\n"
            "def holding():"
        ),
        "Thread, Depends(holding)]": "Thread, Depends(retiring)]",
    }
}
# `start()` returns before the campaign has joined the queue, so the second of two can win.
EITHER_CAMPAIGN = {
    "recipes/test_background_campaign.py": {
        "campaigns[0].is_leader": "any(campaign.is_leader for campaign in campaigns)"
    }
}
# A worker on a busy machine starts after its job was due.
LATER_JOB = {"contrib/test_job_alerts.py": {"time.time()) + 6": "time.time()) + 15"}}
SINCE_0_5_0 = {"guardian/sidecar/test_frameworks.py": AFTER_THE_PATCH, **EITHER_CAMPAIGN}
RACES = {
    # A busy machine needs more than 50 ms to fill the second slot.
    "0.3.0": {
        "recipes/test_recipes_on_voters.py": {"name, 0.05)": "name, 0.5)"},
        # A Ctrl-Z during dash's vfork stops only the child.
        "run/test_terminal.py": {"a-job; sleep 300": "a-job; exec sleep 300"},
        **RACES_IN_BOTH,
        **IN_THE_QUEUE,
    },
    "0.4.0": {
        # Python can't pass on an exception from a weak reference's callback, and pytest fails the test for that.
        "recipes/test_interrupted.py": {
            "def on_alarm(*_):\n": (
                'def on_alarm(_, frame):\n        if "weakref" in frame.f_code.co_filename:\n            return\n'
            )
        },
        "sidecar/test_frameworks.py": AFTER_THE_PATCH,
        **RETIRING_THREAD,
        **RACES_IN_BOTH,
        **IN_THE_QUEUE,
    },
    "0.5.0": {**IN_THE_QUEUE, **SINCE_0_5_0},
    "0.6.0": {**IN_THE_QUEUE, **SINCE_0_5_0},
    "0.7.0": SINCE_0_5_0,
    "0.8.0": {**EITHER_CAMPAIGN, **LATER_JOB},
}
"""Like REWORDED, for the set-up of a test that depends on timing."""

NO_DETECTION = {'/engine", tmp_path': '/engine?detect_death=no", tmp_path'}
# A test makes SQLite's commit fail, and the fence now commits by releasing a savepoint.
FAILING_COMMIT = {"fencing/test_sqlite.py": {'statement == "commit"': 'statement.startswith("release")'}}
# A test ends by expecting the limit that a fence with a function can't be used in a forked child.
AFTER_A_FORK = {"fencing/test_mysql.py": {"fence.prime(6)) is InvalidInput": "fence.prime(6)) is None"}}
# A test raises a fence outside a transaction. That now warns, and warnings are errors in the tests.
WITH_A_TRANSACTION = {
    "recipes/test_locks_guide.py": {
        'Check("lock/account-1", ': 'with db.transaction(): Check("lock/account-1", '
    }
}
FENCES = {**FAILING_COMMIT, **AFTER_A_FORK, **WITH_A_TRANSACTION}
# An example listens on a fixed port, and the tests of several releases run at the same time.
FREE_PORT = {
    "contrib/test_kubernetes.py": {
        "from tests.contrib.server": "from tests.net.ports import free_port\nfrom tests.contrib.server",
        "program.save(": 'program._replace(text=program.text.replace("8080", str(free_port()))).save(',
    }
}


def newer_interpreters(uwsgi_python):
    return {
        '("3.12", "3.13", "3.14")': '("3.15",)',
        "_run, conda\n": "_run, conda\nfrom tests.servers.uwsgi import programs as uwsgi_programs\n",
        f'conda("uwsgi", "2.0.31", python={uwsgi_python})': "uwsgi_programs()",
    }


def on_supported_pythons(uwsgi_python):
    """The releases' tests started today's source on Python 3.11 to 3.13."""
    return {
        "run/test_rights.py": {
            '= "/usr/bin/python3"': '= os.environ.get("PYTHON_FOR_ALL", "/usr/bin/python3")'
        },
        "surroundings/programs.py": newer_interpreters(uwsgi_python),
    }


NEWER_PYTHONS = {
    "servers/mysql.py": {'python="3.11"': 'python="3.14"'},
    # As the manual says, this set-up can crash a worker. It only worked up to Python 3.12.
    "hosts/test_hosts.py": {'"fork-used": ((), "1"),': ""},
}
NEWER_ANYIO = {
    "hosts/apps/fastapi_app.py": {
        **THREAD_POOL,
        "from_thread.run_sync(thread.stop)": "thread.pool = WorkerThreadPool(max_idle_time=0)",
    }
}
# Python now calls this function with two arguments.
PIDFD_FLAGS = {"run/test_able_to_work.py": {"def fail(_): raise": "def fail(*_): raise"}}
SET_UPS_SINCE_0_5_0 = {
    **FENCES,
    **FREE_PORT,
    **NEWER_ANYIO,
    **NEWER_PYTHONS,
    **PIDFD_FLAGS,
    **on_supported_pythons("python"),
}
SET_UPS = {
    "0.3.0": {**FAILING_COMMIT, **FREE_PORT, **PIDFD_FLAGS, **on_supported_pythons('"3.13.11"')},
    # The sidecar's tests need an engine that doesn't notice a killed container, and `local://` now does.
    "0.4.0": {
        "sidecar/conftest.py": NO_DETECTION,
        **FENCES,
        **FREE_PORT,
        **NEWER_PYTHONS,
        **PIDFD_FLAGS,
        **on_supported_pythons('"3.13.11"'),
    },
    "0.5.0": {"guardian/sidecar/conftest.py": NO_DETECTION, **SET_UPS_SINCE_0_5_0},
    "0.6.0": {"guardian/sidecar/conftest.py": NO_DETECTION, **SET_UPS_SINCE_0_5_0},
    "0.7.0": SET_UPS_SINCE_0_5_0,
    "0.8.0": {**NEWER_ANYIO, **NEWER_PYTHONS, "surroundings/programs.py": newer_interpreters("python")},
}
"""Like REWORDED, for a test that relied on an internal detail, or on a limit which no longer exists."""

BOTH = {
    "a holder renewed so rarely that a short outage ended its term": (
        "leadership/test_campaign.py::test_elections_do_not_touch_each_other",
        "leadership/test_many.py::test_many_sessions_do_not_renew_in_step",
        "leadership/test_many.py::test_many_elections_of_one_session_are_one_renewal",
    ),
    "work began before its term was recorded, so a crash loop left no history": (
        "leadership/test_handover.py::test_letting_go_costs_two_round_trips",
    ),
}
ABANDONED_BY_CLOSE = (
    "closing a cluster stopped renewing and guarding the session of work that was still running"
)
REJECTED_COMMIT = {
    "a commit that a read-only MySQL had rejected was reported as an unknown outcome": (
        "fencing/test_mysql.py::test_a_rejected_commit_leaves_the_connection_as_it_was",
    ),
}
CORRECTED = {
    "0.3.0": {
        **BOTH,
        "a lock was released when the thread or task that entered its block ended, although the block went on": (
            "leadership/test_blocking.py::test_a_thread_that_ends_without_leaving_its_block_is_released",
            "leadership/test_supervision.py::test_a_body_whose_task_is_gone_is_released",
            "recipes/test_blocking.py::test_a_thread_that_ends_without_leaving_a_block_is_no_member_any_more",
        ),
        "a blocking cluster rejected forked children and async functions, which now work": (
            "leadership/test_blocking.py::test_a_forked_child_has_no_part_in_it",
            "leadership/test_lifetimes.py::test_a_forked_child_is_told_to_connect_anew",
            "recipes/test_decorator.py::test_mistakes_are_reported_when_decorating[options6-",
        ),
        "leader() raised during an outage if it was the first call, although it was documented to return UNKNOWN": (
            "leadership/test_lifetimes.py::test_a_thread_connects_after_the_main_thread_has_ended",
        ),
        "a standby that had lost a replica was shown as healthy": (
            "dashboard/test_browser.py::test_the_overview_puts_problems_first_and_searches",
        ),
    },
    "0.4.0": {
        **BOTH,
        **REJECTED_COMMIT,
        "a campaign that was never entered, and so held nothing, was dropped without a warning": (
            "leadership/test_lifetimes.py::test_a_forked_child_connects_by_itself_and_inherits_no_term",
        ),
        "any work that returned made its election idle, even a service that was stopped": (
            "contrib/test_prometheus.py::test_only_work_that_succeeded_is_idle_until_its_next_campaign[None-",
            "dashboard/test_browser.py::test_many_names_share_a_lane",
            "dashboard/test_browser.py::test_the_overview_puts_problems_first_and_searches",
            "leadership/test_reporting.py::test_how_blocking_work_ended[block-None-",
            "leadership/test_reporting.py::test_how_blocking_work_ended[run-None-",
        ),
        "run patched threading.Thread.start for the whole process, to leave other threads out of a warning": (
            "leadership/test_work.py::test_warning_names_only_what_the_work_has_left",
        ),
        "both followers of a standby stopped applying to compare their slow dumps, so neither could take over": (
            "recipes/standby/test_snapshot_turns.py::test_active_replica_decides_between_followers_whose_dumps_differ",
        ),
        "garbage collections were forced although nobody wanted the dropped generator's lock": (
            "hosts/test_hosts.py::test_fastapi[sync-stream-disconnect]",
        ),
        "drain failed although the drain was stored": (
            "cli/test_elections.py::test_a_leader_of_another_library_is_named",
        ),
        "a program that 0.3.0 ran was rejected": (
            "contrib/test_celery_redbeat.py::test_its_own_lock_is_rejected_with_the_fix",
            "recipes/test_application_cluster.py::test_a_block_is_entered_once_and_never_waits_for_itself[async cluster",
            "recipes/test_application_cluster.py::test_the_decorator_reports_what_would_run_without_its_lock",
        ),
        ABANDONED_BY_CLOSE: ("sidecar/test_alive.py::test_a_holder_that_closes_while_its_work_runs",),
    },
    "0.5.0": {
        **REJECTED_COMMIT,
        ABANDONED_BY_CLOSE: (
            "guardian/sidecar/test_alive.py::test_a_holder_that_closes_while_its_work_runs",
        ),
        # 0.3.0 did this too, but has no test of it. This file is outside `selection.FOLDERS`.
        "a blocking run returned a service without starting it, so its body ran after the term or never": (
            "releases/behaviour/test_cases.py::test_blocking_run_returns_the_context_manager",
        ),
    },
    "0.6.0": REJECTED_COMMIT,
    "0.7.0": {
        **REJECTED_COMMIT,
        "stop_on_sigterm() exited with 0 although a job had failed or was cut off": (
            "leadership/campaign/test_shutdown.py::test_a_job_that_outlasts_the_grace_period_is_stopped_and",
            "leadership/campaign/test_shutdown.py::test_a_job_that_fails_during_the_shutdown_is_logged",
            "leadership/campaign/test_shutdown.py::test_the_program_ends_although_no_thread_can_be_started",
        ),
    },
}
"""By release and wrong result: the beginnings of the ids of the tests that expect it. They have to fail."""


REPEATED = "repeated.txt"
"""In the release's checkout: the ids of the test functions to leave out, if any."""


def pytest_addoption(parser):
    parser.addoption("--release", help="the version that these tests are from")
    parser.addoption("--without-corrected", action="store_true", help="some of them fail only by a timeout")


def leave_out_repeated(config, items):
    path = config.rootpath / REPEATED
    repeated = set(path.read_text().splitlines()) if path.exists() else set()
    left_out = {item for item in items if item.nodeid.partition("[")[0] in repeated}
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


def pytest_collection_modifyitems(config, items):
    leave_out_repeated(config, items)
    for reason, tests in CORRECTED.get(config.option.release, {}).items():
        mark = pytest.mark.xfail(reason=reason, strict=True, run=not config.option.without_corrected)
        for item in items:
            if item.nodeid.removeprefix("tests/").startswith(tests):
                item.add_marker(mark)
