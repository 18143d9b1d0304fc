"""The dashboard in headless Chromium."""

import json
import re
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager

import pytest

from incumbent.cli import main
from tests.benches.scripts import printed
from tests.dashboard.pages import (
    CUT_OFF,
    LOGIN,
    PHONE,
    accessibility_faults,
    confirm,
    expect,
    fact,
    frozen,
    notice,
    opened,
    pose,
    screenshot,
    section,
    show,
    state,
    tab_to,
)
from tests.dashboard.processes import WAIT_S, served
from tests.dashboard.scene import HOSTILE
from tests.dashboard.workers import TTL_S
from tests.recipes.share.test_client import idle, working
from tests.servers.packages import ROOT
from tests.servers.postgres import postgres
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def engine(tmp_path_factory):
    with redis(tmp_path_factory.mktemp("redis"), persistent=False) as server:
        yield server


@pytest.fixture(scope="module")
def scene(engine, tmp_path_factory):
    arguments = [f"{engine.url()}?accept=advisory", tmp_path_factory.mktemp("scene")]
    command = [sys.executable, "-m", "tests.dashboard.scene", *arguments]
    with subprocess.Popen(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as process:
        try:
            assert process.stdout.readline() == b"ready\n"
            yield process
        finally:
            process.kill()


@pytest.fixture(scope="module")
def site(engine, scene, tmp_path_factory):
    users = tmp_path_factory.mktemp("site") / "users"
    users.write_text("{username}:{password}\n".format(**LOGIN))
    options = ("--allow-changes", "--credentials-file", users)
    with served("dashboard", f"{engine.url()}?accept=advisory", *options) as dashboard:
        yield dashboard.url


def add_hostile_election(page, scene):
    """Waits for its final state, because its row moves with each change."""
    scene.stdin.write(b"\n")
    expect(page.locator("li.row.warning", has=page.get_by_role("link", name=HOSTILE))).to_be_visible()


@contextmanager
def worker(url, name, work):
    command = [sys.executable, "-m", "tests.dashboard.workers", url, name, work]
    with subprocess.Popen(command, cwd=ROOT) as process:
        try:
            yield process
        finally:
            process.kill()


def run(*arguments):
    command = [sys.executable, "-m", "incumbent", "run", *arguments]
    return subprocess.run(command, timeout=WAIT_S, check=False).returncode


@pytest.fixture
def own(tmp_path):
    """An engine for one test, and its dashboard."""
    url, users = f"local://{tmp_path}/engine", tmp_path / "users"
    users.write_text("{username}:{password}\n".format(**LOGIN))
    with served("dashboard", url, "--allow-changes", "--credentials-file", users) as dashboard:
        yield url, dashboard.url


def test_the_overview_puts_problems_first_and_searches(browser, site):
    with opened(browser, site) as page:
        first = page.locator("li.row").first
        expect(first).to_contain_text("search-indexer")
        expect(first.locator(".pill.problem")).to_have_text("No leader")
        expect(first.locator(".reason")).to_be_visible()
        page.get_by_role("searchbox").fill("LOCK web-1")
        expect(page.locator("li.row a")).to_have_text(["lock/invoice-8841"])
        page.get_by_role("searchbox").fill("")
        page.get_by_role("button", name="Problems").click()
        expect(page.locator("li.row a")).to_have_text(["search-indexer", "standby/ledger"])
        page.goto(f"{site}#/?q=web-")
        page.reload()
        expect(page.get_by_role("searchbox")).to_have_value("web-")


def test_the_timeline_has_lanes_bars_gaps_and_reasons(browser, site):
    with opened(browser, site) as page:
        show(page, site, "billing")
        expect(page.locator(".lane-name")).to_have_text(["web-1", "web-2", "web-3", "No leader"])
        expect(page.locator(".bar.past")).to_have_count(4)
        with frozen(page):
            expired, closed, gap = (
                page.get_by_role("img", name=re.compile(name)).bounding_box()
                for name in (
                    "web-2.*for 8 min 50 s \N{EN DASH} 9 min, ended: lease expired",
                    "web-3.*ended: shut down",
                    "No leader for 2 min 50 s",
                )
            )
        assert expired["width"] / closed["width"] == pytest.approx(540 / 620, abs=0.02)
        assert gap["x"] == pytest.approx(closed["x"] + closed["width"], abs=10)
        expect(page.get_by_role("img", name="No leader for 0\N{EN DASH}10.0 s")).to_be_visible()
        page.get_by_role("button", name="1 min").click()
        expect(page.locator(".bar")).to_have_count(1)


def test_many_names_share_a_lane(browser, site):
    with opened(browser, site) as page:
        show(page, site, "thumbnails")
        names = [f"pod-{number}" for number in range(19, 30)]
        expect(page.locator(".lane-name")).to_have_text([*names, "19 others", "Idle"])
        expect(page.locator(".bar.past")).to_have_count(30)


def test_data_systems_and_schedules_have_their_views(browser, site):
    with opened(browser, site) as page:
        show(page, site, "orders")
        expect(page.locator(f"{section('Partitions')} tbody tr", has_text="3 of 3")).not_to_have_count(0)
        screenshot(page, "partitions", section("Partitions"))
        assert accessibility_faults(page) == []
        show(page, site, "sessions")
        expect(page.locator(f"{section('Cache ring')} tbody tr", has_text="web-3")).to_contain_text("50.0%")
        screenshot(page, "ring", section("Cache ring"))
        assert accessibility_faults(page) == []
        show(page, site, "standby/ledger")
        expect(state(page)).to_have_text("Degraded")
        expect(page.locator("tr", has_text=re.compile(r"Down\d\d+ records"))).to_have_count(1)
        expect(page.locator("tr", has_text="Active")).to_contain_text("In sync0 records")
        screenshot(page, "standby", section("Replicas"))
        show(page, site, "schedule/reports")
        expect(page.locator(section("Scheduled work"))).to_contain_text(re.compile("Succeeded.*ago.*web-1"))


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_both_themes_are_accessible(browser, site, theme):
    with opened(browser, site) as page:
        page.emulate_media(color_scheme=theme)
        expect(page.locator("#connection")).to_have_text("Live")
        red = int(re.search(r"\d+", page.evaluate("getComputedStyle(document.body).backgroundColor"))[0])
        assert (red < 128) == (theme == "dark")
        assert accessibility_faults(page) == []
        screenshot(page, f"overview-{theme}")
        show(page, site, "billing")
        assert accessibility_faults(page) == []
        screenshot(page, f"timeline-{theme}")
        page.get_by_role("button", name="Pause").click()
        assert accessibility_faults(page) == []
        page.evaluate("document.querySelector('label').remove()")
        assert [name for name, _ in accessibility_faults(page)] == ["label"]  # the check can fail


def test_nothing_is_cut_off_on_a_phone(browser, scene, site):
    with opened(browser, site, PHONE) as page:
        expect(page.locator("#connection")).to_have_text("Live")
        screenshot(page, "phone-overview")
        add_hostile_election(page, scene)
        assert page.evaluate(CUT_OFF) == []
        for name in ("orders", "sessions", "standby/ledger", f"odd/{HOSTILE}", "billing"):
            show(page, site, name)
            assert page.evaluate(CUT_OFF) == [], name
        assert accessibility_faults(page) == []
        screenshot(page, "phone-timeline")


def test_names_stay_text(browser, scene, site):
    with opened(browser, site) as page:
        add_hostile_election(page, scene)
        page.get_by_role("link", name=HOSTILE).click()
        expect(page.locator("h1")).to_have_text(f"odd/{HOSTILE}")
        expect(page.locator(".lane-name").first).to_have_text(f"{HOSTILE}web-1")
        expect(page.locator("#view .notice strong")).to_contain_text(HOSTILE)
        page.get_by_role("button", name="Resume").click()
        expect(page.locator("dialog h2")).to_have_text(f"Resume odd/{HOSTILE}")
        assert page.locator("main script, main img, dialog script, dialog img").count() == 0
        assert page.evaluate("window.hacked") is None


def test_an_operator_needs_only_the_keyboard(browser, site):
    def change(button, reason):
        tab_to(page, page.locator("main").get_by_role("button", name=button, exact=True))
        page.keyboard.press("Enter")
        expect(page.get_by_label("Reason")).to_be_focused()
        page.keyboard.press("Enter")  # a reason is required
        page.keyboard.type(reason)
        page.keyboard.press("Enter")
        expect(page.locator("dialog")).to_be_hidden()

    with opened(browser, site) as page:
        expect(page.get_by_role("searchbox")).to_be_visible()
        page.keyboard.type("/outbox")
        expect(page.locator("li.row")).to_have_count(1)
        tab_to(page, page.get_by_role("link", name="outbox-relay"))
        page.keyboard.press("Enter")
        expect(page.get_by_role("heading", name="outbox-relay")).to_be_focused()
        change("Pause", "maintenance")
        expect(page.locator("#view .notice")).to_contain_text(re.compile("ada.*maintenance"))
        change("Resume", "finished")
        expect(page.locator("#view .notice")).to_have_count(0)
        expect(page.locator("main").get_by_role("button", name="Pause")).to_be_focused()
        change("Hand over: web-3", "rebalancing")
        expect(fact(page, "Leader")).to_have_text("web-3")
        expect(page.get_by_role("button", name="Drain: web-3")).to_be_focused()  # its own button has gone
        change("Drain: web-3", "rebooting")
        expect(fact(page, "Leader")).to_have_text(re.compile("web-[12]"))
        reasons = page.locator(f'{section("Changes from this dashboard")} [data-label="Reason"]')
        expect(reasons).to_have_text(["rebooting", "rebalancing", "finished", "maintenance"])


def test_old_data_is_marked_during_an_outage(browser, engine, site):
    with opened(browser, site) as page:
        show(page, site, "billing")
        expect(page.locator("#connection")).to_have_text("Live")
        engine.stop()
        try:
            expect(page.get_by_role("alert")).to_contain_text("The engine is unreachable")
            expect(page.get_by_role("alert")).to_contain_text("last known state")
            expect(page.locator("#view")).to_have_class("stale")
            expect(page.get_by_role("button", name="Pause")).to_be_disabled()
        finally:
            engine.go_on()
        expect(page.locator("#connection")).to_have_text("Live")
        expect(page.get_by_role("alert")).to_be_empty()


def test_an_outage_of_postgresql_is_shown_while_it_lasts_and_afterwards(browser):
    with (
        postgres() as server,
        worker(server.url(), "billing", "works"),
        worker(server.url(), "billing", "works"),
        served("dashboard", server.url()) as dashboard,
        opened(browser, dashboard.url) as page,
    ):
        show(page, dashboard.url, "billing")
        expect(page.locator(".queue li")).to_have_count(2)
        expect(page.locator(".bar.current")).to_be_visible()
        pose(page)
        stopped_s = time.monotonic()
        server.shut_down()
        expect(page.locator("#connection")).to_have_text("Engine unreachable")
        expect(page.get_by_role("alert")).to_contain_text("incumbent doctor")
        expect(page.locator("#view")).to_have_class("stale")
        time.sleep(3 * TTL_S)
        screenshot(page, "outage")
        down_s = time.monotonic() - stopped_s
        server.start()
        expect(page.locator(".bar.past")).not_to_have_count(0)
        expect(page.locator(".bar.current")).to_be_visible()
        gaps = page.locator('[data-label="Gap before"]').all_inner_texts()
        longest_s = max(float(found) for gap in gaps for found in re.findall(r"([\d.]+) s$", gap))
        assert down_s - TTL_S - 2 < longest_s < time.monotonic() - stopped_s + TTL_S
        expect(page.locator(".track .end.failed")).not_to_have_count(0)
        pose(page)
        screenshot(page, "incident-after-outage", whole=True)


def test_a_hung_leader_is_a_problem_and_can_be_forced_out(browser, own):
    url, site = own
    with worker(url, "exports", "hangs") as hung, opened(browser, site) as page:
        show(page, site, "exports")
        expect(page.locator(".queue li")).to_have_count(1)
        with worker(url, "exports", "works") as standby:
            expect(page.locator(".queue li")).to_have_count(2)
            expect(state(page)).to_have_text("Stuck")
            expect(notice(page)).to_contain_text(f"-{hung.pid}-")
            expect(notice(page)).to_contain_text("--force")
            expect(page.locator(".bar.stuck")).to_be_visible()
            expect(page.locator("#view .ok, .bar.current")).to_have_count(0)
            assert accessibility_faults(page) == []
            screenshot(page, "stuck", "main")
            confirm(page, "Force out")
            expect(page.locator("#dialog-effect")).to_contain_text("fencing")
            expect(fact(page, "Leader")).to_contain_text(f"-{standby.pid}-")
            expect(state(page)).to_have_text("Leading")
            screenshot(page, "incident-after-stuck", whole=True)


@pytest.mark.parametrize(
    ("zone", "name"), [("UTC", "UTC"), ("Asia/Kolkata", "UTC+5:30"), ("Etc/GMT+8", "UTC-8")]
)
def test_times_name_the_browsers_zone(browser, site, zone, name):
    with opened(browser, site, timezone_id=zone) as page:
        show(page, site, "billing")
        expect(page.locator(".axis .zone")).to_have_text(name)
        expect(page.locator("td[data-label=Began]").first).to_have_text(
            re.compile(rf":\d\d {re.escape(name)}$")
        )


def test_a_warning_about_a_change_stays_on_the_screen(browser, own):
    url, site = own
    drain = [sys.executable, "-m", "incumbent", "drain", url, "unused", "web"]
    subprocess.run(drain, timeout=WAIT_S, check=True)
    with opened(browser, site) as page:
        show(page, site, "unused")
        page.locator("main").get_by_role("button", name="Pause").click()
        page.get_by_label("Reason").fill("testing")
        page.keyboard.press("Enter")
        expect(page.locator("#dialog-result")).to_contain_text("unused has no candidates")
        expect(page.locator("#dialog-result code")).to_have_text("incumbent resume")
        expect(page.locator("dialog")).to_be_visible()
        expect(page.locator("dialog")).not_to_contain_text("`")


def test_a_voters_state_is_shown_in_words(browser, site):
    """A real voter is only a pre-candidate for moments."""
    drawn = """async (data) => (await import("./static/voters.js")).voters(data).at(-1).querySelector(".pill").textContent"""
    with opened(browser, site) as page:
        voter = {"name": "a", "state": "pre_candidate"}
        assert page.evaluate(drawn, {"nodes": [voter], "findings": []}) == "Pre-candidate"


def test_a_crash_loop_is_a_problem(browser, own):
    url, site = own
    with opened(browser, site) as page:
        for _ in range(5):  # as a service manager would
            with worker(url, "email-sender", "crashes") as process:
                assert process.wait(WAIT_S) == 1
        row = page.locator("li.row.problem")
        expect(row.locator(".pill")).to_have_text("Failing")
        expect(row).to_contain_text("ConnectionRefusedError")
        expect(row).not_to_contain_text("prune")
        screenshot(page, "incident-crash-loop-overview")
        show(page, site, "email-sender")
        expect(page.locator(".lane-name")).to_have_text(
            [*[re.compile(rf"^{re.escape(socket.gethostname())}-\d+$")] * 5, "No leader"]
        )
        expect(page.locator(".track .end")).to_have_class(["end failed"] * 5)
        expect(page.locator('[data-label="Ended"]', has_text="ConnectionRefusedError")).to_have_count(5)
        assert accessibility_faults(page) == []
        screenshot(page, "incident-crash-loop", whole=True)


@pytest.mark.skipif(sys.platform != "linux", reason="`incumbent run` needs Linux")
def test_a_job_is_red_only_if_its_run_failed(browser, own):
    url, site = own
    assert run("--once-per", "1d", url, "backup", "--", "sh", "-c", "sleep 0.5; exit 3") == 3
    assert run("--once-per", "1d", url, "cleanup", "--", "true") == 0
    assert run(url, "migration", "--", "true") == 0
    with opened(browser, site) as page:
        expect(page.locator("li.row .pill")).to_have_text(["Failed", "Idle", "Idle"])
        screenshot(page, "incident-jobs-overview")
        show(page, site, "backup")
        expect(notice(page)).to_contain_text("exit code 3")
        expect(page.locator(f"{section('Scheduled work')} .pill")).to_have_text(["Failed"])
        expect(page.locator(".track .end.failed")).to_have_count(1)
        screenshot(page, "incident-failed-job", whole=True)
        for name in ("cleanup", "migration"):
            show(page, site, name)
            expect(page.locator(".bar.rest")).to_be_visible()
            expect(page.locator("#view .problem, .bar.gap, .track .end.failed")).to_have_count(0)
            screenshot(page, f"incident-{name}", whole=True)
        assert accessibility_faults(page) == []


def test_a_host_is_drained_with_its_later_processes(browser, own):
    url, site = own
    with opened(browser, site) as page:
        show(page, site, "jobs")
        with worker(url, "jobs", "works"):
            expect(state(page)).to_have_text("Leading")
            confirm(page, "Drain host")
            expect(fact(page, "Leader")).to_have_text("None")
        with worker(url, "jobs", "works") as restarted:
            expect(page.locator(".queue li")).to_have_text([re.compile(f"-{restarted.pid}-.*Drained")])
            expect(fact(page, "Leader")).to_have_text("None")
            confirm(page, "Undrain host")
            expect(fact(page, "Leader")).to_contain_text(f"-{restarted.pid}-")


def test_a_share_is_one_row_with_its_workers_and_failing_keys(browser, own):
    url, site = own

    def work(key, term):
        if key == "b/c":
            raise ValueError
        idle(key, term)

    with opened(browser, site) as page, working(url, work, name="web-1"):
        expect(page.locator("li.row")).to_have_text(
            [re.compile(r"share/s.*Failing.*1 worker.*b/c \(ValueError")]
        )
        show(page, site, "share/s")
        expect(fact(page, "Keys")).to_have_text("3")
        expect(page.locator(f"{section('Keys')} tbody td")).to_have_text(
            ["web-1", "2", "1 b/c", "\N{EN DASH}", "\N{EN DASH}", "Up"]
        )
        assert accessibility_faults(page) == []
        screenshot(page, "share")
        confirm(page, "Drain")
        expect(fact(page, "Without an owner")).to_have_text("3")


def test_a_lock_has_a_holder_and_waiters(browser, site):
    with opened(browser, site) as page:
        show(page, site, "lock/invoice-8841")
        expect(fact(page, "Holder")).to_have_text("web-1")
        expect(fact(page, "Held for")).to_have_text(re.compile(r"\d+ (s|min)"))
        expect(fact(page, "Waiters")).to_have_text("1")
        expect(page.locator("#view")).not_to_contain_text(re.compile("lead|candidate", re.IGNORECASE))
        screenshot(page, "incident-lock")


def test_the_demo_shows_a_kill_a_pause_and_a_partition(browser, tmp_path):
    """One lease can lapse on a busy machine, so this asserts who does not lead, not who does."""
    with ExitStack() as running:
        url = running.enter_context(served("demo", "--web", "--keep", tmp_path / "demo")).url
        with opened(browser, url) as page:
            for fault, shown, repair in (
                ("Kill", "Killed", "Restart"),
                ("Pause", "Paused", "Continue"),
                ("Partition", "Partitioned", "Reconnect"),
            ):
                expect(page.locator(".queue li")).to_have_count(3)
                pose(page)
                victim = page.locator(".lane:has(.bar.current) .lane-name").inner_text()
                page.get_by_role("button", name=f"{fault} {victim}").dblclick(delay=150)
                expect(page.locator(".demo li", has_text=f"Node {victim}")).to_contain_text(shown)
                expect(fact(page, "Leader")).to_have_text(re.compile(f"^[{'abc'.replace(victim, '')}]$"))
                expect(page.locator(f'.lane[data-key="={victim}"] .bar.past')).not_to_have_count(0)
                if fault == "Kill":
                    page.get_by_role("link", name="Voters").click()
                    expect(page.locator(f'tr[data-key="={victim}"]')).to_contain_text("Unreachable")
                    expect(page.locator("tr", has_text="Leader")).to_have_count(1)
                    assert accessibility_faults(page) == []
                    screenshot(page, "voters", section("Built-in cluster"))
                    page.go_back()
                page.get_by_role("button", name=f"{repair} {victim}").click()
                if fault == "Pause":
                    expect(page.locator(".queue li")).to_have_count(3)
                    pose(page)
                    screenshot(page, "demo")
            expect(page.locator(".queue li")).to_have_count(3)
            expect(page.locator("#connection")).to_have_text("Live")
            expect(page.locator(".bar.gap")).not_to_have_count(0)
            expect(state(page)).to_have_text("Leading")  # three faults in a row are no problem here
            expect(page.locator("#view")).not_to_contain_text("in a row")
            expect(page.locator("#view")).not_to_contain_text("unknown")
            running.close()
            expect(page.locator("#connection")).to_have_text("Disconnected")
            expect(page.locator("#view")).to_have_class("stale")
    assert main(["check", *map(str, (tmp_path / "demo").glob("history-*.jsonl"))]) == 0


def test_check_writes_one_file_with_the_timeline(browser, tmp_path):
    name = f"</script>{HOSTILE}"
    lines = [
        {"event": "elected", "election": name, "candidate": who, "process": who, "token": token,
         "time_ns": began * 10**9, "deadline_ns": ended * 10**9}
        for who, token, began, ended in (("a", 1, 0, 4), ("b", 2, 5, 9), ("c", 3, 8, 12))
    ]  # fmt: skip
    (tmp_path / "history").write_text("\n".join(map(json.dumps, lines)))
    assert main(["check", str(tmp_path / "history"), "--html", str(tmp_path / "page.html")]) == 1
    with opened(browser, (tmp_path / "page.html").as_uri()) as page:
        expect(page.get_by_role("heading", name=name, exact=True)).to_be_visible()
        expect(page.locator(".title")).to_contain_text("Verdict: violated")
        expect(page.locator(".bar.faulty")).to_have_count(2)
        expect(page.get_by_role("img", name="No leader for 1.0 s")).to_be_visible()
        assert page.evaluate("window.hacked") is None
        assert accessibility_faults(page) == []


def test_the_benchmark_runs():
    options = ("--elections", "60", "--viewers", "3", "--trials", "2", "--load-seconds", "0.1")
    start, *timed = printed("bench.costs.dashboard", *options)["cases"]
    assert start["server_peak_mib"] > 0
    assert [case["n"] for case in timed] == [2, 2, 2]
