"""Debian's Chromium and the axe-core accessibility checker, for the dashboard's tests."""

import os
import re
import shutil
import subprocess
import tarfile
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.servers.compiler import build_library
from tests.servers.packages import (
    CACHE,
    NotAvailable,
    _apt_options,
    _once,
    _run,
    _update_apt,
    conda,
    debian,
    libraries,
)

PACKAGES: Final = ("chromium", "chromium-common", "fonts-inter", "fonts-dejavu-core")
AXE_VERSION: Final = "4.14.1"
OFFLINE: Final = (
    "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update",
    "--disable-sync", "--no-proxy-server",
)  # fmt: skip
FONTS: Final = """<fontconfig>
<dir>{tree}/usr/share/fonts</dir><cachedir>{cache}</cachedir>
<alias binding="strong"><family>system-ui</family><prefer><family>Inter</family></prefer></alias>
<alias binding="strong"><family>sans-serif</family><prefer><family>Inter</family></prefer></alias>
<alias binding="strong"><family>sans</family><prefer><family>Inter</family></prefer></alias>
<alias binding="strong"><family>monospace</family><prefer><family>DejaVu Sans Mono</family></prefer></alias>
</fontconfig>"""


def chromium() -> Path:
    """The unpacked tree, with the libraries that this machine lacks."""
    options = _apt_options()
    if (CACHE / PACKAGES[0]).exists():
        return debian(*PACKAGES)
    _update_apt()
    simulate = ["apt-get", *options, "install", "--simulate", "--no-install-recommends", *PACKAGES]
    plan = subprocess.run(simulate, capture_output=True, text=True, check=True).stdout
    return debian(*dict.fromkeys([*PACKAGES, *re.findall(r"^Inst (\S+)", plan, re.MULTILINE)]))


def axe() -> Path:
    """The script of axe-core."""

    def fetch(directory: Path) -> None:
        npm = shutil.which("npm") or str(conda("nodejs", "22") / "npm")
        _run([npm, "pack", "--silent", f"axe-core@{AXE_VERSION}"], directory)
        (packed,) = directory.glob("*.tgz")
        with tarfile.open(packed) as archive:
            (directory / "axe.min.js").write_bytes(archive.extractfile("package/axe.min.js").read())
        packed.unlink()

    return _once(f"axe-core-{AXE_VERSION}", fetch) / "axe.min.js"


def ignoring_network_changes(directory: Path) -> dict[str, str]:
    """Chromium aborts its requests, also on loopback, when another test adds or removes a network interface."""
    library = directory / "no_netlink.so"
    try:
        build_library(Path(__file__).with_name("no_netlink.c"), library)
    except NotAvailable:  # without a compiler, the tests still pass on a quiet machine
        return {}
    return {"LD_PRELOAD": str(library)}


@contextmanager
def launched(directory: Path):
    """A headless browser, with the same fonts on every machine."""
    from playwright.sync_api import sync_playwright

    tree, fonts = chromium(), directory / "fonts.conf"
    fonts.write_text(FONTS.format(tree=tree, cache=directory / "fonts"))
    # libpulse looks for its private library by an absolute path, which exists only if the machine has it too.
    paths = [libraries(tree), *map(str, tree.glob("usr/lib/*-linux-gnu*/pulseaudio"))]
    environment = {**os.environ, "LD_LIBRARY_PATH": ":".join(paths), "FONTCONFIG_FILE": str(fonts)}
    environment |= ignoring_network_changes(directory)
    with sync_playwright() as playwright:
        program = tree / "usr/lib/chromium/chromium"
        browser = playwright.chromium.launch(executable_path=program, args=OFFLINE, env=environment)
        try:
            yield browser
        finally:
            browser.close()
