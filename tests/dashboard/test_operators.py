"""An operator looks for trouble among many names, without knowing which one it is, and deals with it in the browser."""

import asyncio
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from secrets import token_hex

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.leadership.state.member_value import CandidateInfo, member_value
from incumbent.system.clock import wall_ms
from tests.contrib.differential import until
from tests.dashboard.pages import (
    CUT_OFF,
    DESKTOP,
    LOGIN,
    PHONE,
    accessibility_faults,
    confirm,
    expect,
    fact,
    frozen,
    notice,
    opened,
    screenshot,
    section,
    show,
    state,
    tab_to,
)
from tests.dashboard.processes import WAIT_S, served
from tests.servers.packages import ROOT
from tests.servers.redis import redis

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300)]

A_MINUTE_MS = 120_000  # how long to wait for what takes a minute


async def fill(url, count, ttl):
    """Half of the names are elections, and half are locks. They all sort before the interesting ones."""
    engine = await registry.connect(url)
    try:
        session = await engine.open_session(ttl, token_hex(16))
        for number in range(count):
            name = f"account-{number:04}" if number % 2 else f"lock/cart-{number:04}"
            info = CandidateInfo(since_ms=wall_ms() - 1000 * number)
            value = member_value(f"app-{number % 5}-{number}-{token_hex(4)}", b"", info)
            await engine.stand(session, name, token_hex(16), value)
    finally:
        await engine.close()


class Site:
    def __init__(self, stack, directory, names, ttl):
        self._stack = stack
        self.server = stack.enter_context(redis(directory, persistent=False))
        self.url = f"{self.server.url()}?accept=advisory"
        self._users = directory / "users"
        self._users.write_text("{username}:{password}\n".format(**LOGIN))
        self.client = stack.enter_context(incumbent.Client(self.url))
        with ThreadPoolExecutor(1) as thread:  # Playwright has this thread's event loop
            thread.submit(asyncio.run, fill(self.url, names, ttl)).result()

    def serve(self, *options):
        options += ("--allow-changes", "--credentials-file", self._users)
        self.page = self._stack.enter_context(served("dashboard", self.url, *options)).url
        return self

    def start(self, host, program, *name, joins=None):
        """Waits until the process is in the queue of `joins`."""
        command = [sys.executable, "-m", "tests.dashboard.site", self.url, host, program, *name]
        process = self._stack.enter_context(subprocess.Popen(command, cwd=ROOT))
        self._stack.callback(process.kill)
        if joins:
            until(lambda: any(f"-{process.pid}-" in one for one in self.queue(joins)), WAIT_S)
        return process

    def queue(self, prefix):
        return [name for one in self.client.elections(prefix) for name in one.candidates]

    def command(self, verb, *arguments):
        words = [sys.executable, "-m", "incumbent", verb, self.url, *arguments]
        return subprocess.run(words, capture_output=True, text=True, timeout=WAIT_S, check=True).stdout


@contextmanager
def new_site(directory, names=200, ttl=3600):
    with ExitStack() as stack:
        yield Site(stack, directory, names, ttl)


@pytest.fixture(scope="module")
def troubled(tmp_path_factory):
    """The dashboard starts after the trouble, as it does when an operator comes to look."""
    with new_site(tmp_path_factory.mktemp("troubled")) as site:
        site.start("cron-1", "schedules")
        for host in ("web-1", "web-2", "web-3"):
            site.start(host, "holds", "report-export", joins="lock/report-export")
            site.start(host, "uploads", "uploads", joins="semaphore/")
        for host in ("web-2", "web-1"):
            site.start(host, "holds", "invoice-run", joins="lock/invoice-run")
        yield site.serve()


@pytest.fixture
def site(tmp_path):
    with new_site(tmp_path) as made:
        yield made.serve()


def go(page, view):
    page.get_by_role("navigation").get_by_role("link", name=view).click()
    expect(page.locator("h1")).to_have_text(view)


def rows(page):
    return page.locator("li.row")


def cell(row, column):
    return row.locator(f'[data-label="{column}"]')


def test_a_running_job_is_not_healthy_and_one_that_hangs_is_a_warning(browser, troubled):
    with opened(browser, troubled.page) as page:
        go(page, "Jobs")
        expect(cell(rows(page), "State")).to_have_text(
            ["Failed", "Running long", "Running", "Succeeded"], timeout=A_MINUTE_MS
        )
        failed, hung, running, succeeded = rows(page).all()
        expect(failed).to_contain_text("ConnectionRefusedError")
        expect(cell(hung, "Running for")).to_have_text(re.compile(r"1 min"))
        expect(cell(hung, "Last run took")).to_have_text(re.compile(r"[5-9]\d\d ms"))
        expect(cell(running, "Running for")).to_have_text(
            re.compile(r"1 min")
        )  # `at_least_once`, and not overdue
        expect(cell(succeeded, "Last run")).to_have_text(re.compile(r"1 min.* ago"))
        expect(cell(succeeded, "Next run")).to_have_text(re.compile(r"in 5\d min"))
        expect(page.locator(".tile")).to_have_text(
            ["4Total", "1Problems", "1Warnings", "1Running", "1Healthy", "0Idle"]
        )
        assert accessibility_faults(page) == []
        screenshot(page, "jobs")
        hung.get_by_role("link").click()
        expect(state(page)).to_have_text("Running long")
        screenshot(page, "job", whole=True)
        name = page.locator("h1").inner_text()
        reason = notice(page).locator("strong").inner_text()
        assert "far longer" in reason
        assert reason in troubled.command("why", name)
        assert reason in troubled.command("list", "--prefix", name)


def test_the_locks_with_the_longest_wait_come_first_and_sorting_is_in_the_url(browser, troubled):
    with opened(browser, troubled.page) as page:
        go(page, "Locks")
        first = rows(page).first
        expect(first.get_by_role("link")).to_have_text("lock/report-export")
        expect(rows(page).nth(1).get_by_role("link")).to_have_text("lock/invoice-run")
        expect(cell(first, "Holder")).to_have_text(re.compile("^web-1-"))
        expect(cell(first, "Waiters")).to_have_text("2")
        expect(cell(first, "State")).to_have_text("Held long", timeout=A_MINUTE_MS)
        assert accessibility_faults(page) == []
        screenshot(page, "locks")
        page.get_by_role("searchbox").fill("cart")
        expect(rows(page).first).to_contain_text("cart-0000")
        page.get_by_role("button", name="Held for").click()
        expect(rows(page).first).to_contain_text("cart-0198")
        address = page.url
        assert address.endswith("#/locks?q=cart&sort=-held")
        rows(page).first.get_by_role("link").click()
        expect(page.locator("h1")).to_have_text("lock/cart-0198")
        page.reload()
        page.get_by_role("link", name="← Locks").click()
        expect(page).to_have_url(address)
        expect(page.get_by_role("searchbox")).to_have_value("cart")
        page.get_by_role("button", name="Held for, sorted descending").click()
        expect(rows(page).first).to_contain_text("cart-0000")
        go(page, "Overview")
        expect(rows(page).filter(has_text="Held long").first).to_contain_text("lock/report-export")
        expect(rows(page).filter(has_text="Running long")).to_have_count(1, timeout=A_MINUTE_MS)
        screenshot(page, "overview")


def test_a_semaphore_is_one_row(browser, troubled):
    with opened(browser, troubled.page) as page:
        go(page, "Semaphores")
        expect(cell(rows(page), "Slots")).to_have_text(["2 of 2 held, 1 waiting"])
        screenshot(page, "semaphores")
        rows(page).get_by_role("link").click()
        expect(page.locator("h1")).to_have_text("semaphore/uploads")
        expect(page.locator(f"{section('Slots')} tbody tr")).to_have_text([re.compile("web-[12]-")] * 2)
        expect(page.locator(f"{section('Waiters')} li")).to_have_text([re.compile("^web-3-")])
        expect(page.locator("#view")).not_to_contain_text(re.compile("lead|candidate", re.IGNORECASE))
        assert accessibility_faults(page) == []
        screenshot(page, "semaphore")


def test_every_view_fits_a_phone(browser, troubled):
    with opened(browser, troubled.page, PHONE) as page:
        for view in ("Elections", "Jobs", "Locks", "Semaphores", "Hosts", "Overview"):
            go(page, view)
            page.get_by_role("button", name="State").click()
            expect(page.get_by_role("button", name="State, sorted ascending")).to_be_visible()
            assert page.evaluate(CUT_OFF) == [], view
            screenshot(page, f"phone-{view.lower()}")
            rows(page).first.get_by_role("link").click()
            expect(page.locator("a.back")).to_have_text(f"← {view}")
            assert page.evaluate(CUT_OFF) == [], view
            assert accessibility_faults(page) == [], view
            screenshot(page, f"phone-{view.lower()}-page")


def ask_in_vain(page):
    page.locator("main").get_by_role("button", name="Ask to release").first.click()
    page.get_by_label("Reason").fill("it hangs")
    page.keyboard.press("Enter")
    expect(page.locator("#dialog-result")).to_contain_text("has not released it yet")
    page.keyboard.press("Escape")


def test_a_hung_lock_is_freed_by_asking_and_then_by_force(browser, site):
    hung, successor, _ = (site.start("web-1", "holds", "report-export", joins="lock/r") for _ in range(3))
    with opened(browser, site.page) as page:
        expect(rows(page).first).to_contain_text("2 waiters")
        rows(page).first.get_by_role("link").click()
        expect(fact(page, "Held for")).to_have_text(re.compile(r"\d+ s"))
        expect(page.locator("#view button", has_text=re.compile("Force|Drain"))).to_have_count(0)
        ask_in_vain(page)
        expect(state(page)).to_have_text("Stuck")
        expect(fact(page, "Holder")).to_contain_text(f"-{hung.pid}-")
        expect(fact(page, "Held for")).to_have_text(re.compile(r"\d\d s"))
        expect(fact(page, "Waiters")).to_have_text("2")
        expect(page.get_by_role("img", name=re.compile("^Blocked for"))).to_be_visible()
        expect(page.locator("main").get_by_role("button", name="Force out")).to_be_focused()
        assert accessibility_faults(page) == []
        screenshot(page, "lock-stuck", whole=True)
        page.keyboard.press("Enter")
        expect(page.locator("#dialog-effect")).to_contain_text("two holders")
        screenshot(page, "dialog")
        page.keyboard.type("it still hangs")
        page.keyboard.press("Enter")
        expect(fact(page, "Holder")).to_contain_text(f"-{successor.pid}-")
        expect(fact(page, "Waiters")).to_have_text("1")
        expect(page.get_by_role("img", name=re.compile(rf"-{hung.pid}-.*ended: forced out"))).to_be_visible()
        expect(page.get_by_role("img", name=re.compile(r"^Blocked for \d\d\.\d s"))).to_be_visible()
        expect(page.get_by_role("img", name=re.compile(r"^Free for [\d.]+ s"))).to_have_count(0)
        expect(page.locator(".track .end")).to_have_class(["end forced"])
        screenshot(page, "lock-freed", whole=True)
    assert site.client.election("lock/report-export").operations.control().drained == ()
    assert "forced out" in site.command("history", "lock/report-export")


def test_asking_is_enough_for_a_holder_that_checks_its_term(browser, site):
    site.start("web-1", "holds_and_checks", "report-export", joins="lock/r")
    with opened(browser, site.page) as page:
        show(page, site.page, "lock/report-export")
        confirm(page, "Ask to release")
        expect(state(page)).to_have_text("Free")
        later = site.start("web-1", "holds", "report-export")
        expect(fact(page, "Holder")).to_contain_text(f"-{later.pid}-")


def test_a_slot_is_freed_from_the_page_of_its_semaphore(browser, site):
    for host in ("web-1", "web-2", "web-3"):
        site.start(host, "uploads", "uploads", joins="semaphore/")
    with opened(browser, site.page) as page:
        expect(rows(page).first).to_contain_text("2 of 2 held, 1 waiting")
        rows(page).first.get_by_role("link").click()
        ask_in_vain(page)
        expect(state(page)).to_have_text("Stuck")
        expect(fact(page, "Slots")).to_have_text("2 of 2 held")
        confirm(page, "Force out")
        expect(page.locator(section("Slots"))).to_contain_text("web-3-")
        expect(fact(page, "Waiters")).to_have_text("0")


def test_a_host_is_taken_out_of_everything(browser, site):
    def verdict():
        return page.locator('[data-key="verdict"]')

    first = site.start("web-1", "serves", joins="share/")
    until(lambda: all(site.queue(name) for name in ("billing", "outbox", "schedule/")), WAIT_S)
    site.start("web-2", "serves", joins="share/")
    holder = site.start("web-1", "holds", "report-export", joins="lock/r")
    with opened(browser, site.page) as page:
        show(page, site.page, "billing")
        page.get_by_role("button", name="Drain host: web-1").click()
        expect(page.locator("#dialog-effect")).to_contain_text("only billing")
        page.keyboard.press("Escape")
        go(page, "Hosts")
        expect(cell(rows(page).filter(has_text="web-1"), "Leads")).to_have_text("4")
        assert accessibility_faults(page) == []
        screenshot(page, "hosts")
        page.get_by_role("link", name="web-1").click()
        expect(verdict()).to_contain_text("don't switch it off")
        screenshot(page, "host-before")
        page.locator("main").get_by_role("button", name="Drain everywhere").click()
        expect(page.locator("#dialog-effect")).to_contain_text("created later")
        page.get_by_label("Reason").fill("rebooting")
        page.keyboard.press("Enter")
        expect(page.locator("#dialog-result")).to_contain_text("lock/report-export")
        screenshot(page, "host-dialog")
        page.keyboard.press("Escape")
        expect(fact(page, "Drained in")).to_have_text("104 of 104")
        expect(state(page)).to_have_text("Still in use")
        holder.kill()
        expect(verdict()).to_have_class("notice ok")
        expect(verdict()).to_contain_text("web-1 leads nothing")
        leaders = {one.leader for one in site.client.elections()}
        assert first.poll() is None
        assert not any(name and name.startswith("web-1-") for name in leaders)
        assert accessibility_faults(page) == []
        screenshot(page, "host")
        site.start("web-1", "leads", "added-later")
        expect(verdict()).to_contain_text("don't switch it off")
        expect(page.locator(section("Not drained in"))).to_contain_text("added-later")
        page.locator("main").get_by_role("button", name="Undrain everywhere").click()
        page.get_by_label("Reason").fill("back")
        page.keyboard.press("Enter")
        expect(fact(page, "Drained in")).to_have_text("0 of 105")


def test_a_dashboard_with_a_prefix_does_not_call_a_host_free(browser, tmp_path):
    with new_site(tmp_path) as site:
        for name in ("billing", "outbox"):
            site.start("web-1", "leads", name, joins=name)
        site.command("drain", "--all", "web-1", "--prefix", "bill", "--wait", "30")
        with opened(browser, f"{site.serve('--prefix', 'bill').page}#/host?name=web-1") as page:
            expect(notice(page)).to_contain_text(
                "starts with bill, but this dashboard doesn't show other names"
            )
            expect(page.locator("#view .ok")).to_have_count(0)


def test_the_leader_of_a_paused_election_is_not_drained_because_of_the_pause(browser, site):
    site.start("web-1", "leads", "billing", joins="billing")
    with opened(browser, site.page) as page:
        show(page, site.page, "billing")
        expect(page.locator(".bar.current")).to_be_visible()
        confirm(page, "Pause")
        expect(page.locator("main").get_by_role("button", name="Resume")).to_be_focused()
        page.get_by_role("button", name="Drain host").click()
        page.get_by_label("Reason").fill("testing")
        page.keyboard.press("Enter")
        expect(page.locator("#dialog-result")).to_contain_text("because the election is paused")
        expect(page.locator("dialog")).not_to_contain_text("--wait")
        page.go_back()
        expect(page.locator("dialog")).to_be_hidden()


@pytest.fixture
def site_with_short_leases(tmp_path):
    """The engine's wait lasts as long as the longest lease."""
    with new_site(tmp_path, ttl=30) as made:
        yield made.serve()


def test_the_wait_after_a_loss_of_data_is_explained(browser, site_with_short_leases):
    site = site_with_short_leases
    for host in ("web-1", "web-2"):
        site.start(host, "leads", "billing", joins="billing")
    with opened(browser, site.page) as page:
        expect(page.locator("#connection")).to_have_text("Live")
        site.server.kill()
        site.server.start()
        expect(page.get_by_role("alert")).to_contain_text("lost data")
        screenshot(page, "loss")
        show(page, site.page, "billing")
        expect(page.get_by_role("alert")).to_contain_text("lost data")
        expect(page.locator("#view")).not_to_contain_text(re.compile("drained|eligible|Start one"))
        why = site.command("why", "billing")
        assert "lost data" in why
        assert not re.search("drained|eligible|Start one", why)
        assert accessibility_faults(page) == []
        expect(state(page)).to_have_text("Leading", timeout=A_MINUTE_MS)
        expect(page.get_by_role("alert")).to_be_empty()


@pytest.mark.parametrize("viewport", [DESKTOP, PHONE], ids=["desktop", "phone"])
def test_each_worker_has_a_lane_and_the_newest_failover_is_readable(browser, site, viewport):
    host = "worker-5d8f7c9b64-x2x7k.cluster.example"
    dying, successor = (site.start(host, "leads", "billing", joins="billing") for _ in range(2))
    with opened(browser, site.page, viewport) as page:
        show(page, site.page, "billing")
        page.get_by_role("button", name="1 d").click()  # a second is far less than a pixel
        expect(page.locator(".bar.current")).to_be_visible()
        dying.kill()
        expect(fact(page, "Leader")).to_contain_text(f"-{successor.pid}-")
        expect(page.locator(".last-change")).to_contain_text(re.compile(rf"-{dying.pid}-.*process died"))
        expect(page.locator(".newest")).to_have_text(["process died", re.compile("0\N{EN DASH}.*s")])
        with frozen(page):
            for pid, lane in zip((dying.pid, successor.pid), page.locator(".lane").all(), strict=False):
                assert_inside(lane.get_by_text(f"-{pid}", exact=True), lane.locator(".lane-name"))
            for label in page.locator(".newest").all():
                assert_inside(label, label.locator(".."))
        screenshot(page, f"failover-{viewport['width']}", section("Timeline"))


def assert_inside(label, box):
    inner, outer = label.bounding_box(), box.bounding_box()
    assert outer["x"] <= inner["x"] < inner["x"] + inner["width"] <= outer["x"] + outer["width"] + 1
    assert label.evaluate("(element) => element.scrollWidth <= element.clientWidth")


def test_odd_names_keep_their_command_and_look_different(browser, site):
    name = "a`b. c  d"
    for each in (name, "a`b. c d"):
        site.start("web-1", "holds", each, joins=f"lock/{each}")
    with opened(browser, site.page) as page:
        page.get_by_role("searchbox").fill("a`b")
        expect(rows(page)).to_have_count(2)
        with frozen(page):
            wide, narrow = (link.bounding_box()["width"] for link in rows(page).get_by_role("link").all())
        assert wide > narrow + 4
        rows(page).first.get_by_role("link").click()
        ask_in_vain(page)
        expect(state(page)).to_have_text("Stuck")
        screenshot(page, "odd", whole=True)
        shown = notice(page).locator("code").inner_text()
        assert page.locator(".why code").inner_text() == shown
        command = shown.replace("incumbent", f"{sys.executable} -m incumbent", 1).replace(
            "URL", f"'{site.url}'"
        )
        subprocess.run(["sh", "-c", command], timeout=WAIT_S, check=True)
        expect(state(page)).to_have_text("Free")
    assert len(site.queue("lock/a`b")) == 1


def test_the_keyboard_finds_a_hung_lock_among_2000_names(browser, tmp_path):
    with new_site(tmp_path, 2000) as site:
        for _ in range(2):
            site.start("web-1", "holds", "report-export", joins="lock/r")
        with opened(browser, site.serve().page) as page:
            expect(page.locator(".tile").first).to_have_text("2,001Total")
            tab_to(page, page.get_by_role("link", name="Locks"))
            page.keyboard.press("Enter")
            expect(page.get_by_role("heading", name="Locks")).to_be_focused()
            expect(rows(page)).to_have_count(50)
            tab_to(page, page.get_by_role("button", name="Name"))
            page.keyboard.press("Enter")
            expect(rows(page).first).to_contain_text("cart-0000")
            page.keyboard.press("Enter")
            expect(rows(page).first).to_contain_text("report-export")
            expect(page.get_by_role("button", name="Name, sorted descending")).to_be_focused()
            tab_to(page, rows(page).first.get_by_role("link"))
            page.keyboard.press("Enter")
            expect(fact(page, "Waiters")).to_have_text("1")
