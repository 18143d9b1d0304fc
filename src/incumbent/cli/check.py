"""`incumbent check`: judge a recorded history."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from incumbent.check import history
from incumbent.check.leadership import ElectionJudgement, ElectionVerdict, judge
from incumbent.dashboard.report import render_report
from incumbent.durations import seconds
from incumbent.errors import InvalidInput
from incumbent.system.textfile import decoded, read_text
from incumbent.text import join_lines

HISTORY_BYTES_MAX: Final = 1024 * 1024 * 1024
"""Limit for one file: about five million events."""
BOUND_S_MAX: Final = 366 * 86400
EXIT: Final = {ElectionVerdict.OK: 0, ElectionVerdict.VIOLATED: 1, ElectionVerdict.UNKNOWN: 2}


def check(arguments: argparse.Namespace) -> int:
    """Judge the histories in these files as one. 0 ok, 1 violated, 2 unknown."""
    within = arguments.progress_within
    bound_ns = None if within is None else round(seconds("--progress-within", within, most=BOUND_S_MAX) * 1e9)
    events = history.parse(line for path in arguments.history for line in _lines(path))
    judgement = judge(events, progress_within_ns=bound_ns)
    if arguments.html is not None:
        _write_html(Path(arguments.html), render_report(events, judgement))
    print(json.dumps(_as_json(judgement), indent=1) if arguments.json else _summary(judgement))
    return EXIT[judgement.verdict]


def _write_html(path: Path, page: str) -> None:
    try:
        path.write_text(page, encoding="utf-8")
    except OSError as error:
        raise InvalidInput(
            "--html", f"{path}: {error.strerror}", "name a file that can be written"
        ) from error


def _lines(path: str) -> Sequence[str]:
    if path == "-":
        data = sys.stdin.buffer.read(HISTORY_BYTES_MAX)
        return decoded("HISTORY", data, "standard input").split("\n")
    return read_text("HISTORY", path, bytes_max=HISTORY_BYTES_MAX).split("\n")


def _as_json(judgement: ElectionJudgement) -> dict[str, object]:
    stall_ns = judgement.longest_stall_ns
    return {
        "verdict": judgement.verdict.value,
        "overlaps": judgement.overlaps,
        "tokens": {election: list(tokens) for election, tokens in judgement.tokens.items()},
        "leaderships": len(judgement.leaderships),
        "accepted_writes": judgement.accepted,
        "refused_writes": judgement.refused,
        "findings": [
            {
                "fault": f.fault.value,
                "election": f.election,
                "explanation": f.explanation,
                "lines": list(f.lines),
            }
            for f in judgement.findings
        ],
        "gaps": list(judgement.gaps),
        **({} if stall_ns is None else {"longest_stall_ns": stall_ns}),
    }


def _summary(judgement: ElectionJudgement) -> str:
    stall_ns = judgement.longest_stall_ns
    return join_lines(
        [
            f"{len(judgement.leaderships)} leaderships, {judgement.accepted} writes accepted, {judgement.refused} rejected",
            *(
                f"  {f.election}: {f.fault}: {f.explanation} (lines {', '.join(map(str, f.lines))})"
                for f in judgement.findings
            ),
            *(f"  missing: {gap}" for gap in judgement.gaps),
            *([] if stall_ns is None else [f"longest time without work: {stall_ns / 1e9:.3f} s"]),
            f"verdict: {judgement.verdict}",
        ]
    )
