"""Sets up Wine and CPython for Windows in ``.cache/servers``, and runs programs there.

Wine comes from Debian, Python from conda-forge and the libraries from PyPI. Root is not needed.
"""

import asyncio
import hashlib
import os
import platform
import subprocess
import sys
from contextlib import contextmanager

from tests.servers import lazy_imports
from tests.servers.packages import CACHE, ROOT, FetchFailed, NotAvailable, _once, _run, debian, libraries

LOCK = ROOT / "requirements-dev.lock"
PYTHON = "3.14"
"""The newest that conda-forge has for Windows."""
LIBRARIES = (
    *("msgspec", "kazoo", "psycopg[binary]", "pymysql", "redis", "pyyaml", "cronsim", "starlette", "uvicorn"),
    *("pytest", "pytest-asyncio", "pytest-timeout"),
)
BOOT_TIMEOUT_S = 300
DOS_STUB = slice(64, 96)


def wine():
    """The folder with Wine's programs."""
    if platform.machine() != "x86_64":
        raise NotAvailable("CPython for Windows runs under Wine on x86-64 only")
    tree = debian("wine64", "libwine", "libz-mingw-w64", "libunwind8")
    zlib = tree / "usr/lib/x86_64-linux-gnu/wine/x86_64-windows/zlib1.dll"
    if not zlib.exists():  # Debian adds it in an installation script, marked as one of Wine's own
        library = bytearray((tree / "usr/x86_64-w64-mingw32/lib/zlib1.dll").read_bytes())
        library[DOS_STUB] = b"Wine builtin DLL".ljust(32, b"\0")
        zlib.write_bytes(library)
    launcher = tree / "usr/lib/wine/wineserver"
    if not launcher.is_symlink():  # Debian's script has absolute paths
        launcher.unlink()
        launcher.symlink_to("wineserver64")
    return launcher.parent


def python():
    """The folder with python.exe."""

    async def install(directory):
        import rattler

        gateway = rattler.Gateway(cache_dir=CACHE / "conda/index")
        records = await rattler.solve(
            ["conda-forge"],
            [f"python={PYTHON}"],
            gateway,
            platforms=["win-64", "noarch"],
        )
        await rattler.install(
            records,
            directory,
            CACHE / "conda/packages",
            platform=rattler.Subdir("win-64"),
            show_progress=False,
        )

    folder = _once(f"windows-python-{PYTHON}", lambda directory: asyncio.run(install(directory)))
    lazy_imports.install(folder / "Lib/site-packages")
    return folder


def site_packages():
    def install(directory):
        command = [sys.executable, "-m", "uv", "--quiet", "pip", "install", "--target", str(directory)]
        command += ["--python-platform", "windows", "--python-version", PYTHON, "--only-binary", ":all:"]
        _run([*command, "--constraint", str(LOCK), *LIBRARIES], ROOT)

    digest = hashlib.sha256(f"{PYTHON}{LIBRARIES}{LOCK.read_text()}".encode()).hexdigest()[:12]
    return _once(f"windows-libraries-{digest}", install)


def prefix():
    """Wine's drive C: and registry."""

    def boot(directory):
        with _running(directory) as environment:
            for command in (["wineboot", "--init"], ["winecfg", "-v", "win10"]):
                if _call(command, environment, timeout=BOOT_TIMEOUT_S):
                    raise FetchFailed(f"wine {' '.join(command)} failed")

    return _once("wine-prefix", boot)


NEEDED = {
    "Wine": wine,
    "Python for Windows": python,
    "libraries for Windows": site_packages,
    "Wine's drive C:": prefix,
}


def run_python(*arguments, variables=()):
    """Run Python for Windows in the project's folder, and return its exit code."""
    with _running(prefix()) as environment:
        environment["WINEPATH"] = f"Z:{python()}/Library/bin"
        environment["PYTHONPATH"] = ";".join(f"Z:{path}" for path in (ROOT / "src", site_packages()))
        return _call([str(python() / "python.exe"), *arguments], {**environment, **dict(variables)})


@contextmanager
def _running(directory):
    """The environment for programs in this Wine prefix. Its processes are ended afterwards."""
    programs = wine()
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    environment = {
        **inherited,
        "DISPLAY": "",
        "LD_LIBRARY_PATH": libraries(programs.parents[2]),
        "WINEDEBUG": "-all",
        # Without wbemprox, because Python's `platform` module crashes in the WMI of Wine 8.
        "WINEDLLOVERRIDES": "mscoree,mshtml,wbemprox,winemenubuilder.exe=",
        "WINELOADER": str(programs / "wine64"),
        "WINEPREFIX": str(directory),
        "WINESERVER": str(programs / "wineserver"),
    }
    try:
        yield environment
    finally:
        for option in ("--kill", "--wait"):
            subprocess.run([environment["WINESERVER"], option], env=environment, check=False)


def _call(command, environment, timeout=None):
    """Python cannot use a file or a terminal of Linux as a standard stream, so the output goes through a pipe."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as output:
        code = subprocess.run(
            [environment["WINELOADER"], *command],
            cwd=ROOT,
            env=environment,
            input=b"",
            stdout=output.stdin,
            stderr=subprocess.STDOUT,
            timeout=timeout,
            check=False,
        ).returncode
        # Wine's services have inherited the pipe.
        subprocess.run([environment["WINESERVER"], "--kill"], env=environment, check=False)
    return code
