"""`incumbent check`: judge a recorded history."""

import argparse
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from incumbent.check import history
from incumbent.check.leadership import ElectionFault, ElectionJudgement, ElectionVerdict, judge
from incumbent.dashboard.report import render_report
from incumbent.durations import seconds
from incumbent.errors import InvalidInput
from incumbent.system.textfile import read_standard_input, read_text
from incumbent.text import join_lines

HISTORY_BYTES_MAX: Final = 1024 * 1024 * 1024
"""Limit for one file: about five million events."""
BOUND_S_MAX: Final = 366 * 86400
EXIT: Final = {ElectionVerdict.OK: 0, ElectionVerdict.VIOLATED: 1, ElectionVerdict.UNKNOWN: 2}
_TOKENS: Final = "Check that all candidates use the same engine, and run `incumbent engine bump URL --above TOKEN` after a restore."
_FENCE: Final = "Check that the resource compares the token and writes in one atomic step."
ADVICE: Final = {
    ElectionFault.OVERLAP: "Check that all candidates use the same engine, and that every kill is recorded.",
    ElectionFault.TOKEN_NOT_RISING: _TOKENS,
    ElectionFault.TOKEN_TWICE: _TOKENS,
    ElectionFault.ACTED_OUTSIDE_TERM: "Check that the recorder is the election's listener, and that no kill is recorded too early.",
    ElectionFault.ACCEPTED_STALE: _FENCE,
    ElectionFault.ACCEPTED_FROM_NOBODY: "Pass the files of all candidates, and check where the writer gets its token.",
    ElectionFault.REFUSED_WRONGLY: "Check that the resource accepts a token that equals its highest one.",
    ElectionFault.NO_PROGRESS: "Check the candidates' logs for that time, and that every outage is recorded.",
}


def check(arguments: argparse.Namespace) -> int:
    """Judge the histories in these files as one. 0 ok, 1 violated, 2 unknown."""
    within = arguments.progress_within
    bound_ns = None if within is None else round(seconds("--progress-within", within, most=BOUND_S_MAX) * 1e9)
    events = history.parse_files(_read(path) for path in arguments.history)
    judgement = judge(events, progress_within_ns=bound_ns)
    if arguments.html is not None:
        _write_html(Path(arguments.html), render_report(events, judgement))
    cited = {line for finding in judgement.findings for line in finding.lines}
    places = {event.line: event.place for event in events if event.line in cited}
    print(
        json.dumps(_as_json(judgement, places), indent=1) if arguments.json else _summary(judgement, places)
    )
    return EXIT[judgement.verdict]


def _write_html(path: Path, page: str) -> None:
    try:
        path.write_text(page, encoding="utf-8")
    except OSError as error:
        raise InvalidInput(
            "--html", f"{path} cannot be written: {error.strerror}", "use a file in a writable directory"
        ) from error


def _read(path: str) -> tuple[str, Sequence[str]]:
    if path == "-":
        return "standard input", read_standard_input("HISTORY", bytes_max=HISTORY_BYTES_MAX).split("\n")
    return path, read_text("HISTORY", path, bytes_max=HISTORY_BYTES_MAX).split("\n")


def _as_json(judgement: ElectionJudgement, places: Mapping[int, str]) -> dict[str, object]:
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
                "places": [places[line] for line in f.lines],
                "advice": ADVICE[f.fault],
            }
            for f in judgement.findings
        ],
        "gaps": list(judgement.gaps),
        **({} if stall_ns is None else {"longest_stall_ns": stall_ns}),
    }


def _summary(judgement: ElectionJudgement, places: Mapping[int, str]) -> str:
    stall_ns = judgement.longest_stall_ns
    return join_lines(
        [
            f"{len(judgement.leaderships)} leaderships, {judgement.accepted} writes accepted, {judgement.refused} rejected",
            *(
                f"  {f.election}: {f.fault}: {f.explanation} ({'; '.join(places[line] for line in f.lines)})"
                for f in judgement.findings
            ),
            *dict.fromkeys(f"  {ADVICE[f.fault]}" for f in judgement.findings),
            *(f"  missing: {gap}" for gap in judgement.gaps),
            *([] if stall_ns is None else [f"longest time without work: {stall_ns / 1e9:.3f} s"]),
            f"verdict: {judgement.verdict}",
        ]
    )
