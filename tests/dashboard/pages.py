"""Opens and reads the dashboard's pages. INCUMBENT_TEST_SCREENSHOTS names a folder for the pictures in the docs."""

import os
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.contrib.differential import until
from tests.dashboard.processes import WAIT_S
from tests.servers import browser as browsers

LOGIN = {"username": "ada", "password": "correct-horse-battery"}
DESKTOP, PHONE = {"width": 1200, "height": 820}, {"width": 360, "height": 740}
POSE_MS = 6000
CUT_OFF = """[...document.querySelectorAll('html, .card')]
        .filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.dataset.key)"""
HIDE_IF_LIVE = """() => {
  if ((document.getElementById("connection")?.textContent ?? "Live") !== "Live") return false;
  Object.defineProperty(document, "hidden", { value: true, configurable: true });
  return document.dispatchEvent(new Event("visibilitychange"));
}"""


def expect(subject):
    """Playwright is imported late, because `make test` collects this file without installing it."""
    from playwright import sync_api

    sync_api.expect.set_options(timeout=WAIT_S * 1000)
    return sync_api.expect(subject)


@contextmanager
def opened(browser, url, viewport=DESKTOP, **options):
    """A page that must raise no error, break no CSP rule, and contact no other host."""
    faults, origin = [], "/".join(url.split("/")[:3])
    scale = 1.5 if os.environ.get("INCUMBENT_TEST_SCREENSHOTS") else 1
    with browser.new_context(
        viewport=viewport, http_credentials=LOGIN, device_scale_factor=scale, **options
    ) as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_S * 1000)
        page.on("pageerror", faults.append)
        page.on("console", lambda line: "Content Security Policy" in line.text and faults.append(line.text))
        page.on("request", lambda request: request.url.startswith(origin) or faults.append(request.url))
        page.goto(url)
        yield page
    assert faults == []


def show(page, site, name):
    page.goto(f"{site}#/election?{urlencode({'name': name})}")
    expect(page.locator("h1")).to_have_text(name)


def screenshot(page, name, selector=None, *, whole=False):
    if folder := os.environ.get("INCUMBENT_TEST_SCREENSHOTS"):
        path = Path(folder, f"dashboard-{name}.png")
        if selector:
            page.locator(selector).screenshot(path=path)
        else:
            page.screenshot(path=path, full_page=whole)


def pose(page):
    """Lets the current term grow long enough for a picture."""
    if os.environ.get("INCUMBENT_TEST_SCREENSHOTS"):
        page.wait_for_timeout(POSE_MS)


@contextmanager
def frozen(page):
    """Waits until the page is live, and then stops its updates by hiding the tab."""
    until(lambda: page.evaluate(HIDE_IF_LIVE), WAIT_S)
    yield
    page.evaluate("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))")


def accessibility_faults(page):
    if not page.evaluate("'axe' in window"):
        page.evaluate(browsers.axe().read_text())
    with frozen(page):  # axe takes seconds, and assumes that the document does not change
        found = page.evaluate("axe.run({preload: false, resultTypes: ['violations']})")["violations"]
    return [(one["id"], [node["html"] for node in one["nodes"]]) for one in found]


def section(title):
    return f'section[data-key="{title}"]'


def fact(page, label):
    return page.locator(".facts div", has=page.get_by_text(label, exact=True)).locator("dd")


def state(page):
    return page.locator(".title .pill")


def notice(page):
    return page.locator("#view .notice")


def confirm(page, button):
    page.locator("main").get_by_role("button", name=button).first.click()
    page.get_by_label("Reason").fill("testing")
    page.keyboard.press("Enter")
    expect(page.locator("dialog")).to_be_hidden()


def tab_to(page, target):
    expect(target).to_be_enabled()
    for _ in range(80):
        if target.evaluate("(element) => element === document.activeElement"):
            return
        page.keyboard.press("Tab")
    pytest.fail(f"Tab does not reach {target}")
