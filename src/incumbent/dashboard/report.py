"""Renders a recorded history as one HTML file, with the dashboard's timeline. Needs no web framework."""

import base64
import hashlib
import json
import re
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from incumbent.check.history import HistoryEvent, HistoryEventKind
from incumbent.check.leadership import ElectionJudgement
from incumbent.dashboard.terms import end_of
from incumbent.leadership.state.history import Record
from incumbent.leadership.state.names import process_of

TERMS_SHOWN_MAX: Final = 1000
"""For each election. Terms that a finding names are kept first, then the latest."""
FINDINGS_SHOWN_MAX: Final = 100
_MODULES: Final = ("dom.js", "timeline.js", "report.js")
_MODULE_SYNTAX: Final = re.compile(r"^(import .*\n|export )", re.MULTILINE)
_PAGE: Final = """<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src '{style_hash}'; script-src '{script_hash}'">
<title>Recorded history · incumbent</title>
<style>{style}</style>
</head>
<body>
<main><noscript>This page needs JavaScript.</noscript></main>
<script type="application/json" id="report">{data}</script>
<script type="module">{script}</script>
</body>
</html>
"""


def render_report(events: Sequence[HistoryEvent], judgement: ElectionJudgement) -> str:
    static = Path(__file__).parent / "static"
    style = (static / "style.css").read_text("utf-8")
    script = "".join(_MODULE_SYNTAX.sub("", (static / name).read_text("utf-8")) for name in _MODULES)
    findings = [f"{one.fault} in {one.election}: {one.explanation}" for one in judgement.findings]
    report = {
        "verdict": judgement.verdict,
        "terms": len(judgement.leaderships),
        "accepted": judgement.accepted,
        "refused": judgement.refused,
        "findings": [*findings, *(f"missing: {gap}" for gap in judgement.gaps)][:FINDINGS_SHOWN_MAX],
        "elections": _timelines(events, judgement),
    }
    data = json.dumps(report).replace("<", "\\u003c")  # so that no name can end the element
    return _PAGE.format(
        style=style, script=script, data=data, style_hash=_hash(style), script_hash=_hash(script)
    )


def _timelines(events: Sequence[HistoryEvent], judgement: ElectionJudgement) -> list[dict[str, Any]]:
    def ms(time_ns: int) -> float:
        return (time_ns - events[0].time_ns) / 1e6

    ends = {(e.election, e.process, e.token): e for e in events if e.kind is HistoryEventKind.ENDED}
    kills = {(e.process, e.time_ns) for e in events if e.kind is HistoryEventKind.KILLED}
    faulty = {line for finding in judgement.findings for line in finding.lines}
    terms = defaultdict[str, list[dict[str, Any]]](list)
    led_until: dict[str, int] = {}
    for one in judgement.leaderships:
        ended = ends.get((one.election, one.process, one.token))
        reason: str | None
        if (one.process, one.end_ns) in kills:
            reason = "killed"
        elif ended is not None:
            reason = ended.reason
        else:
            reason = "expired" if one.end_ns < events[-1].time_ns else None
        before_ns = led_until.get(one.election)
        led_until[one.election] = max(one.end_ns, before_ns or 0)
        terms[one.election].append(
            {
                "token": str(one.token),
                "candidate": one.candidate,
                "lane": process_of(one.candidate),
                "began": ms(one.start_ns),
                "ended": ms(one.end_ns),
                "reason": reason,
                "end": end_of(Record(one.token, one.candidate, 0, reason=reason)),
                "gap": None if before_ns is None else max(0, one.start_ns - before_ns) / 1e6,
                "faulty": one.line in faulty,
            }
        )
    timelines = []
    for name, all_terms in sorted(terms.items()):
        kept = sorted(all_terms, key=lambda term: term["faulty"])[-TERMS_SHOWN_MAX:]
        timelines.append(
            {
                "name": name,
                "terms": sorted(kept, key=lambda term: term["began"]),
                "omitted": len(all_terms) - len(kept),
                "lanes": [],
                "now": ms(led_until[name]),
                "relative": True,
            }
        )
    return timelines


def _hash(text: str) -> str:
    return "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
