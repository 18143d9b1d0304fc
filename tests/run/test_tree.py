"""`incumbent run`: finding the processes of a tree."""

import os
import subprocess
import threading
from pathlib import Path

import pytest

from incumbent.run import tree


@pytest.mark.linux
def test_a_thread_that_ends_is_no_reason_to_search_all_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reading all of /proc delayed the next leader by a tenth of a second."""
    searched: list[int] = []
    monkeypatch.setattr(tree, "_children_by_search", lambda pid: searched.append(pid) or [])
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        for _ in range(100):
            threading.Thread(target=lambda: None).start()
            assert child.pid in tree.children(os.getpid())
    assert not searched


@pytest.mark.linux
def test_a_process_that_ends_does_not_break_the_search(monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel answers ESRCH for the files of a process that is ending."""

    def ending(method):
        def call(path, *arguments, **options):
            if path.parent == Path(f"/proc/{os.getpid()}"):
                raise ProcessLookupError
            return method(path, *arguments, **options)

        return call

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        monkeypatch.setattr(Path, "stat", ending(Path.stat))
        monkeypatch.setattr(Path, "open", ending(Path.open))
        assert child.pid in tree._children_by_search(os.getpid())
