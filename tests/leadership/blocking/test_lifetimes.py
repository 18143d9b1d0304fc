"""The blocking interface in programs of every kind: without ``with``, from threads that end, after the end of the main
thread."""

import threading
import time
from pathlib import Path

import pytest

from incumbent import blocking
from incumbent.errors import EngineUnavailable, InvalidInput, LeadershipLost
from tests.engines.programs import run
from tests.net.ports import free_addresses

pytestmark = pytest.mark.slow

KEPT = """
import sys, incumbent
cluster = incumbent.blocking.connect(sys.argv[1], ttl=30.0)
{keep}
print(cluster.election("e").leader() is not None, flush=True)
"""
KEEPING = {
    "the cluster": "",
    "a campaign that is never left": "led = cluster.election('e').campaign(); term = led.__enter__()",
    "an exit stack": (
        "from contextlib import ExitStack; stack = ExitStack(); stack.enter_context(cluster);"
        " stack.enter_context(cluster.election('e').campaign())"
    ),
    "an exit stack that atexit closes": (
        "import atexit; from contextlib import ExitStack; stack = ExitStack(); atexit.register(stack.close);"
        " stack.enter_context(cluster); stack.enter_context(cluster.election('e').campaign())"
    ),
    "a look that was not ended": "sightings = cluster.election('e').observe(); next(sightings)",
}


@pytest.mark.parametrize("keep", KEEPING)
def test_a_program_that_never_leaves_a_block_ends_in_silence(tmp_path: Path, keep: str) -> None:
    """It leaves its elections in order, so the next leader does not wait for the TTL, with or without a guardian."""
    url = f"local://{tmp_path}/x"
    leads = "campaign" in KEEPING[keep]
    assert run(KEPT.format(keep=KEEPING[keep]), url) == (0, f"{leads}\n")
    with blocking.connect(url) as cluster:
        assert cluster.election("e").candidates() == ()


OVER_THE_END = """
import sys, threading, time, incumbent
main, leads = threading.main_thread(), threading.Event()
def lead():
    cluster = incumbent.blocking.connect(sys.argv[1], ttl=4.0)
    with cluster.election("e").campaign() as term:
        leads.set()
        main.join()
        deadline_ns = term._term_state.deadline_ns
        while term.is_valid and term._term_state.deadline_ns == deadline_ns:  # until the next renewal
            time.sleep(0.01)
        print("valid", term.is_valid, term.reason, flush=True)
threading.Thread(target=lead).start()
leads.wait()
"""
AFTER_THE_END = """
import sys, threading, time, incumbent
main = threading.main_thread()
def lead():
    main.join()
    with incumbent.blocking.connect(sys.argv[1], ttl=30.0) as cluster:
        with cluster.election("e").campaign() as term:
            print("valid", term.is_valid)
    try:
        incumbent.blocking.connect("etcd://localhost:1?timeout=1").election("e").candidates()
    except incumbent.EngineUnavailable:
        print("host names are looked up")
threading.Thread(target=lead).start()
"""


@pytest.mark.parametrize("engine", ["local", "voter"])
def test_a_leader_stays_when_the_main_thread_ends(tmp_path: Path, engine: str) -> None:
    host, port = free_addresses("a")["a"]
    urls = {
        "local": f"local://{tmp_path}/x",
        "voter": f"cluster://{tmp_path}/x?cluster=c&node=a&peers=a@{host}:{port}",
    }
    assert run(OVER_THE_END, urls[engine]) == (0, "valid True None\n")


def test_a_thread_connects_after_the_main_thread_has_ended(tmp_path: Path) -> None:
    assert run(AFTER_THE_END, f"local://{tmp_path}/x") == (0, "valid True\nhost names are looked up\n")


def test_a_cluster_outlives_the_thread_that_connected(tmp_path: Path) -> None:
    cluster = blocking.connect(f"local://{tmp_path}/x")
    first = threading.Thread(target=cluster.__enter__)
    first.start()
    first.join()
    time.sleep(1.2)  # longer than a campaign needs to notice that its thread is gone
    with cluster.election("e").try_campaign(5) as term:
        assert term is not None
    cluster.close()
    cluster.close()
    with pytest.raises(EngineUnavailable, match="closed"):
        cluster.election("e")


@pytest.mark.long
def test_closing_inside_the_block_ends_the_leadership(tmp_path: Path) -> None:
    cluster = blocking.connect(f"local://{tmp_path}/x")
    with cluster.election("e").campaign() as term:
        cluster.close()
        assert not term.is_valid
        with pytest.raises(LeadershipLost):
            term.check()


def test_wrong_arguments_are_refused_before_the_first_use() -> None:
    with pytest.raises(InvalidInput):
        blocking.connect("local:///x", ttl=-1)


FORKED = """
import os, sys, incumbent
with incumbent.blocking.connect(sys.argv[1]) as cluster:
    election, entered_later = cluster.election("e"), cluster.election("f").campaign()
    with election.campaign() as term:
        if os.fork():
            os.wait()
            with entered_later:
                print(term.is_valid, election.leader().token == term.token)
        else:
            with election.try_campaign(0) as mine, entered_later as other:
                print(term.is_valid, mine, other.is_valid, other.candidate != term.candidate, flush=True)
            cluster.close()
            os._exit(0)
"""


def test_a_forked_child_connects_by_itself_and_inherits_no_term(tmp_path: Path) -> None:
    result = run(FORKED, f"local://{tmp_path}/x", python=("-W", "ignore"))
    assert result == (0, "False None True True\nTrue True\n")


FORKED_WHILE_CONNECTING = """
import os, pathlib, sys, threading, incumbent.blocking
from incumbent.engines import registry
pathlib.Path(sys.argv[1], "driver.py").write_text("import __main__, time; __main__.importing.set(); time.sleep(0.2)")
sys.path.insert(0, sys.argv[1])
importing, connect = threading.Event(), registry.connect
async def importing_connect(*args, **kwargs):
    import driver
    return await connect(*args, **kwargs)
registry.connect = importing_connect
cluster = incumbent.blocking.connect(pathlib.Path(sys.argv[1], "x"))
threading.Thread(target=cluster.elections).start()
importing.wait()
if os.fork():
    os.wait()
else:
    import signal; signal.alarm(20)
    print(cluster.elections(), flush=True)
    os._exit(0)
"""


def test_a_child_that_is_forked_during_the_first_connection_can_connect(tmp_path: Path) -> None:
    assert run(FORKED_WHILE_CONNECTING, str(tmp_path), python=("-W", "ignore")) == (0, "()\n")
