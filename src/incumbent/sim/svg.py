"""Draws sequence diagrams as SVG, for light and dark pages. Several stand side by side, and their phases begin at equal heights."""

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from html import escape
from itertools import groupby
from typing import Final

from incumbent.ids import NodeId
from incumbent.sim.sequence import Arrow, Diagram, DiagramPhase, LaneMark, MarkKind

LANE: Final = 122  # between two voters
MARGIN: Final = 34
TITLE: Final = 30
LINE: Final = 13  # height of a line of text
PX_PER_MS: Final = 52
STEP_MIN, STEP_MAX = 15, 32  # height between two moments, however short or long the time is
LETTER: Final = 5.4  # mean width

STYLE: Final = """
svg{--ink:#1f2328;--soft:#6e7781;--line:#0969da;--lead:#1a7f37;--bad:#cf222e;--back:#ffffff}
@media(prefers-color-scheme:dark){svg{--ink:#e6edf3;--soft:#8b949e;--line:#58a6ff;--lead:#3fb950;--bad:#ff7b72;--back:#0d1117}}
text{font:10px sans-serif;fill:var(--ink)}.h{font-weight:bold;font-size:13px}.p{font-weight:bold;font-size:11px}
.m{font-size:9px}.n{font-size:8px;text-anchor:middle;fill:var(--back)}.s{fill:var(--soft)}
.life{stroke:var(--soft)}.lead{stroke:var(--lead);stroke-width:4}.down{stroke:var(--soft);stroke-dasharray:2 4}
.a{stroke:var(--line);marker-end:url(#head)}.lost{stroke:var(--bad);stroke-dasharray:4 3}
.disk{fill:var(--ink)}.why{fill:var(--soft)}.x{fill:var(--bad);font-weight:bold;text-anchor:middle;font-size:14px}
"""


@dataclass(slots=True)
class _Panel:
    """Where the things of one diagram are."""

    diagram: Diagram
    left: int
    leading: set[NodeId] = field(default_factory=set)
    down: set[NodeId] = field(default_factory=set)

    @property
    def width(self) -> int:
        return 2 * MARGIN + LANE * (len(self.diagram.voters) - 1)

    def x(self, voter: NodeId) -> int:
        return self.left + MARGIN + LANE * self.diagram.voters.index(voter)


def draw(diagrams: Sequence[Diagram]) -> str:
    """One picture of all diagrams, which have the same number of phases."""
    panels: list[_Panel] = []
    for diagram in diagrams:
        panels.append(_Panel(diagram, sum(panel.width for panel in panels)))
    width = sum(panel.width for panel in panels)
    parts = [_text(panel.left + 8, 18, panel.diagram.title, "h") for panel in panels]
    top = TITLE
    for phases in zip(*(diagram.phases for diagram in diagrams), strict=True):
        heights = []
        drawn = list(zip(panels, phases, strict=True))
        depth = max(_height_of(phase) for phase in phases)
        for panel, phase in drawn:
            parts += _phase(panel, phase, top, depth)
            heights.append(LINE * len(_reasons(phase, panel.width)))
        top += depth + max(heights) + 2 * LINE
    parts += _legend(top)
    top += LINE
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {top}" width="{width}" height="{top}">\n'
        f"<style>{STYLE}</style>\n"
        '<defs><marker id="head" viewBox="0 0 6 6" refX="6" refY="3" markerWidth="6" markerHeight="6" orient="auto">'
        '<path d="M0,0L6,3L0,6z" fill="var(--line)"/></marker></defs>\n'
        f'<rect width="{width}" height="{top}" fill="var(--back)"/>\n' + "\n".join(parts) + "\n</svg>\n"
    )


def _legend(y: int) -> Iterator[str]:
    yield f'<rect x="8" y="{y - 8}" width="8" height="8" class="disk"/>' + _text(22, y, "written to the disk")
    yield _line(130, y - 4, 150, y - 4, "lead") + _text(156, y, "acts as the leader")


def _text(x: float, y: float, text: str, style: str = "", anchor: str = "start") -> str:
    where = "" if anchor == "start" else f' text-anchor="{anchor}"'
    return f'<text x="{x:g}" y="{y:g}" class="{style}"{where}>{escape(text)}</text>'


def _line(x1: float, y1: float, x2: float, y2: float, style: str) -> str:
    return f'<line x1="{x1:g}" y1="{y1:g}" x2="{x2:g}" y2="{y2:g}" class="{style}"/>'


def _heights(phase: DiagramPhase) -> dict[int, int]:
    """How far below the beginning of a phase each moment is drawn. Long pauses are shortened."""
    moments = {mark.at_ns for mark in phase.marks}
    for arrow in phase.arrows:
        moments |= {arrow.sent_ns, arrow.arrived_ns or arrow.sent_ns}
    heights: dict[int, int] = {}
    y, before = 2 * LINE + STEP_MAX, None
    for moment in sorted(moments):
        if before is not None:
            y += min(STEP_MAX, max(STEP_MIN, (moment - before) * PX_PER_MS // 1_000_000))
        heights[moment], before = y, moment
    return heights


def _height_of(phase: DiagramPhase) -> int:
    return max(_heights(phase).values(), default=2 * LINE) + LINE


def _numbers(phase: DiagramPhase) -> dict[str, int]:
    """The number of each reason, in the order in which they occur."""
    found = dict.fromkeys(mark.text for mark in phase.marks if mark.kind is MarkKind.REASON)
    return {text: number for number, text in enumerate(found, start=1)}


def _reasons(phase: DiagramPhase, width: int) -> list[str]:
    """The explanations below a phase, in lines that fit."""
    lines: list[str] = []
    for text, number in _numbers(phase).items():
        lines += textwrap.wrap(
            f"{number}  {text}", int((width - 16) / LETTER), subsequent_indent="    ", break_on_hyphens=False
        )
    return lines


def _phase(panel: _Panel, phase: DiagramPhase, top: int, depth: int) -> Iterator[str]:
    yield _text(panel.left + 8, top + LINE, phase.title, "p")
    heights = _heights(phase)
    yield from _lifelines(panel, phase, top, depth, heights)
    for arrows in _together(phase.arrows):
        yield from _arrows(panel, arrows, top, heights)
    numbers = _numbers(phase)
    for (at_ns, voter), marks in groupby(
        sorted(phase.marks, key=lambda mark: (mark.at_ns, mark.voter)),
        key=lambda mark: (mark.at_ns, mark.voter),
    ):
        yield from _marks(panel, voter, list(marks), top + heights[at_ns], numbers)
    for number, text in enumerate(_reasons(phase, panel.width), start=1):
        yield _text(panel.left + 8, top + depth + number * LINE, text, "s")


def _lifelines(
    panel: _Panel, phase: DiagramPhase, top: int, depth: int, heights: dict[int, int]
) -> Iterator[str]:
    begin, end = top + 2 * LINE + 6, top + depth
    for voter in panel.diagram.voters:
        x, y = panel.x(voter), begin
        yield _text(x, begin - 4, voter, "", "middle")
        for mark in phase.marks:
            if mark.voter != voter or mark.kind not in (MarkKind.SERVING, MarkKind.DOWN):
                continue
            at = top + heights[mark.at_ns]
            yield _line(x, y, x, at, _style_of(panel, voter))
            y = at
            if mark.kind is MarkKind.SERVING:
                panel.leading = {voter}
            else:
                panel.leading.discard(voter)
                panel.down.add(voter)
        yield _line(x, y, x, end, _style_of(panel, voter))


def _style_of(panel: _Panel, voter: NodeId) -> str:
    return "down" if voter in panel.down else "lead" if voter in panel.leading else "life"


def _together(arrows: Iterable[Arrow]) -> Iterator[list[Arrow]]:
    """The messages that one voter sends at one moment."""
    ordered = sorted(arrows, key=lambda arrow: (arrow.sent_ns, arrow.sender))
    for _, sent in groupby(ordered, key=lambda arrow: (arrow.sent_ns, arrow.sender)):
        yield list(sent)


def _arrows(panel: _Panel, arrows: list[Arrow], top: int, heights: dict[int, int]) -> Iterator[str]:
    """Arrows, and one label for all of them beside the sender."""
    first = arrows[0]
    x, y = panel.x(first.sender), top + heights[first.sent_ns]
    for arrow in dict.fromkeys(arrow._replace(text="") for arrow in arrows):
        if arrow.arrived_ns is None:
            yield _line(x, y, (x + panel.x(arrow.to)) / 2, y + STEP_MIN, "lost")
        else:
            yield _line(x, y, panel.x(arrow.to), top + heights[arrow.arrived_ns], "a")
    to_the_right = any(panel.x(arrow.to) > x for arrow in arrows)
    text = ", ".join(dict.fromkeys(arrow.text for arrow in arrows))
    yield _text(x + 5 if to_the_right else x - 5, y - 2, text, "m", "start" if to_the_right else "end")


def _marks(
    panel: _Panel, voter: NodeId, marks: list[LaneMark], y: int, numbers: dict[str, int]
) -> Iterator[str]:
    if voter not in panel.diagram.voters:  # something that was done to several of them
        yield _text(panel.left + 8, y, "; ".join(mark.text for mark in marks), "s")
        return
    x = panel.x(voter)
    if any(mark.kind is MarkKind.DURABLE for mark in marks):
        yield f'<rect x="{x - 4}" y="{y - 4}" width="8" height="8" class="disk"/>'
    if any(mark.kind is MarkKind.DOWN for mark in marks):
        yield _text(x, y + 5, "✕", "x")
    reasons = dict.fromkeys(numbers[mark.text] for mark in marks if mark.kind is MarkKind.REASON)
    for place, number in enumerate(reasons):
        at = x + 12 + 12 * place
        yield f'<circle cx="{at}" cy="{y + 5}" r="5.5" class="why"/>' + _text(at, y + 8, str(number), "n")
