"""System calls work on a Python that omits them, and are reported as missing when the kernel rejects them."""

import errno
import os
import select
import signal
import subprocess

import pytest

from incumbent.system.syscalls import has_pidfd, memfd_create, pidfd_open, pidfd_send_signal


def remove_pidfd(monkeypatch, code=errno.ENOSYS):
    def reject(pid):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "pidfd_open", reject, raising=False)


@pytest.fixture
def reduced_python(monkeypatch):
    for module, name in ((os, "pidfd_open"), (os, "memfd_create"), (signal, "pidfd_send_signal")):
        monkeypatch.delattr(module, name, raising=False)


@pytest.mark.linux
def test_process_is_killed_and_watched_through_the_c_library(reduced_python):
    assert has_pidfd()
    with subprocess.Popen(["sleep", "30"]) as process:
        pidfd = pidfd_open(process.pid)
        assert select.select([pidfd], [], [], 0)[0] == []
        pidfd_send_signal(pidfd, signal.SIGKILL)
        assert select.select([pidfd], [], [], 20)[0] == [pidfd]
    os.close(pidfd)
    assert process.returncode == -signal.SIGKILL
    with pytest.raises(ProcessLookupError):
        pidfd_open(process.pid)


@pytest.mark.linux
def test_memory_file_is_not_inherited(reduced_python):
    with os.fdopen(memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"plan")
        assert os.pread(file.fileno(), 9, 0) == b"plan"
        assert not os.get_inheritable(file.fileno())


@pytest.mark.parametrize(
    ("code", "present"), [(errno.ENOSYS, False), (errno.EPERM, False), (errno.EMFILE, True)]
)
def test_pidfd_is_detected_by_trying_it(monkeypatch, code, present):
    remove_pidfd(monkeypatch, code)
    assert has_pidfd() is present
