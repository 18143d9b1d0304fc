"""``incumbent completion``: the scripts, run by the shells that they are for."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from incumbent.cli import main
from tests.servers.packages import tool

ASK = {
    "bash": """
eval "$(incumbent completion bash)"
COMP_WORDS=(incumbent {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
_incumbent
printf '%s\\n' "${{COMPREPLY[@]}}"
""",
    "zsh": """
compdef() {{ }}; compadd() {{ shift; print -l -- ${{(P)1}} }}; _files() {{ print FILES }}
eval "$(incumbent completion zsh)"
words=(incumbent {words}); CURRENT=$#words
_incumbent
""",
    "fish": """
incumbent completion fish | source
complete -C "incumbent {plain}"
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("shell", ASK)
@pytest.mark.parametrize(
    ("typed", "found"),
    [
        (["cand"], ["candidates"]),
        (["cluster", "re"], ["remove", "replace", "restore"]),
        (["cluster", "add", "--tls-c"], ["--tls-ca", "--tls-certificate"]),
        (["simulate", "--topology", ""], ["lan", "three-regions"]),
    ],
)
def test_the_shell_completes(shell: str, typed: list[str], found: list[str]) -> None:
    script = ASK[shell].format(words=" ".join(f"'{word}'" for word in typed), plain=" ".join(typed))
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        [tool(shell), "-c", script],
        env=os.environ | {"PATH": path},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stderr == ""
    assert sorted(line.split("\t")[0] for line in done.stdout.splitlines()) == found


def test_where_a_value_is_expected_nothing_is_proposed(capsys: pytest.CaptureFixture[str]) -> None:
    """The shell then proposes files."""
    assert main(["completion", "bash", "serve", "--config", ""]) == 0
    assert capsys.readouterr().out.strip() == ""
