"""The checker: compares samples of the views with the truth. Pure."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from enum import StrEnum
from itertools import zip_longest

from tests.incidents.truth import RealTerm, Truth
from tests.incidents.views import HEALTH_VIEWS, Range, Sample, Scrape, ShownTerm

TOLERANCE_MS = 500
FAILOVER_MS = 8000
"""Four TTLs of these tests. After this long without work, every view must have noticed."""


class Mismatch(StrEnum):
    INVENTED = "invented"  # a term that did not happen, or that another candidate had
    MISSING = "missing"  # a term that could have been recorded
    START = "start"
    END = "end"
    GAP = "gap"
    NO_GAP = "no_gap"  # neither a value nor a range
    OVERLAP = "overlap"
    ERROR = "error"  # a failure shown as a planned end, or the reverse
    HEALTHY = "healthy"  # although nobody works
    CAUSE = "cause"
    LEADER = "leader"
    METRIC = "metric"


class Comparison:
    """Collects the findings. Each is listed once for a view and a term, however many samples show it."""

    def __init__(self, truth: Truth) -> None:
        self._truth = truth
        self._terms = {term.token: term for term in truth.terms}
        self._found = dict[tuple[Mismatch, str, object], str]()
        self._compared = defaultdict[str, set[int]](set)
        self._samples = Counter[str]()

    @property
    def mismatches(self) -> set[Mismatch]:
        return {mismatch for mismatch, _, _ in self._found}

    @property
    def findings(self) -> list[str]:
        return [f"{mismatch} in {view}: {text}" for (mismatch, view, _), text in self._found.items()]

    @property
    def is_clean(self) -> bool:
        """Comparing nothing proves nothing."""
        return not self._found and bool(self._compared)

    @property
    def counts(self) -> dict[str, int]:
        """The numbers of different starts, ends and gaps, and of samples, that were really compared."""
        return {what: len(tokens) for what, tokens in self._compared.items()} | self._samples

    def add_samples(self, samples: Iterable[Sample], causes: Collection[str] | None = None) -> Comparison:
        """Without work, `why` must report one of `causes`. None means that being idle is normal."""
        for sample in samples:
            self._samples[sample.view] += 1
            self._compare_terms(sample)
            self._compare_leader(sample)
            if causes is not None and sample.view in HEALTH_VIEWS:
                self._compare_health(sample, causes)
        return self

    def add_scrapes(self, scrapes: Iterable[Scrape]) -> Comparison:
        for scrape in scrapes:
            self._samples["scrapes"] += 1
            own = [
                term
                for term in self._truth.terms
                if term.candidate == scrape.instance and term.began_ms >= scrape.started_ms
            ]
            early_ms, late_ms = scrape.asked_ms - TOLERANCE_MS, scrape.answered_ms + TOLERANCE_MS
            possible = {
                "incumbent_leads": Range(
                    any(term.began_ms <= early_ms and late_ms <= term.ended_ms for term in own),
                    any(term.began_ms <= late_ms and early_ms <= term.ended_ms for term in own),
                ),
                "incumbent_terms_total": Range(
                    *(sum(term.began_ms <= at_ms for term in own) for at_ms in (early_ms, late_ms))
                ),
                "incumbent_terms_failed_total": Range(
                    *(
                        sum(bool(term.error) and term.ended_ms <= at_ms for term in own)
                        for at_ms in (early_ms, late_ms)
                    )
                ),
            }
            for metric, (low, high) in possible.items():
                if not low <= (value := scrape.total(metric)) <= high:
                    text = f"{metric} of {scrape.instance} is {value:g}, not {low:d} to {high:d}"
                    self._note(Mismatch.METRIC, scrape.exporter, metric, f"{text} at {scrape.asked_ms:.0f}")
        return self

    def _compare_terms(self, sample: Sample) -> None:
        for shown, following in zip_longest(sample.terms, sample.terms[1:]):
            real = self._terms.get(shown.token)
            if real is None and self._may_never_have_begun(shown):
                continue
            if real is None or real.candidate != shown.candidate:
                self._note(Mismatch.INVENTED, sample.view, shown.token, f"{shown}, but really {real}")
                continue
            own = self._truth.clock_errors(real, sample.answered_ms)
            start = Range(shown.began_ms, shown.began_ms)
            self._expect(Mismatch.START, sample, shown, start, [real.began_ms + by for by in own])
            if shown.error != real.error and (shown.error or shown.reason == "body_ended"):
                self._note(Mismatch.ERROR, sample.view, shown.token, f"{shown}, but really {real}")
            successor = following and self._terms.get(following.token)
            other = self._truth.clock_errors(successor, sample.answered_ms) if successor else own
            # The history cuts off an end at the next start. That hides it if the successor's clock is behind, or
            # if the terms really overlapped, which `incumbent check` finds.
            if shown.ended is not None and min(other) >= max(own):
                ended_ms = min(real.ended_ms, successor.began_ms) if successor else real.ended_ms
                self._expect(Mismatch.END, sample, shown, shown.ended, [ended_ms + by for by in own | other])
            if successor:
                self._compare_order(sample, shown, following)
                if len(own | other) == 1:
                    self._compare_gap(sample, following, real, successor)

    def _may_never_have_begun(self, shown: ShownTerm) -> bool:
        """A candidate writes the record just before its term, so a fault can come between the two."""
        at_ms = shown.began_ms
        is_near_fault = any(abs(fault_ms - at_ms) <= FAILOVER_MS for fault_ms in self._truth.faults_ms)
        terms = self._truth.terms
        is_taken = any(term.began_ms + TOLERANCE_MS < at_ms < term.ended_ms - TOLERANCE_MS for term in terms)
        return is_near_fault and not is_taken

    def _compare_order(self, sample: Sample, shown: ShownTerm, following: ShownTerm) -> None:
        real, successor = self._terms[shown.token], self._terms[following.token]
        is_shown_overlapping = shown.ended is None or shown.ended.high > following.began_ms
        if is_shown_overlapping and real.ended_ms <= successor.began_ms:
            self._note(Mismatch.OVERLAP, sample.view, shown.token, f"{shown} and {following}")
        for term in self._between(real, successor):
            if term.renewed_ms > term.began_ms + TOLERANCE_MS:
                self._note(Mismatch.MISSING, sample.view, term.token, str(term))

    def _compare_gap(self, sample: Sample, shown: ShownTerm, before: RealTerm, real: RealTerm) -> None:
        if shown.gap is None:
            self._note(Mismatch.NO_GAP, sample.view, shown.token, str(shown))
            return
        # A leader that failed before it could record its start is part of the gap.
        self._expect(Mismatch.GAP, sample, shown, shown.gap, [max(0, real.began_ms - before.ended_ms)])

    def _between(self, first: RealTerm, last: RealTerm) -> list[RealTerm]:
        return [term for term in self._truth.terms if first.token < term.token < last.token]

    def _expect(
        self, what: Mismatch, sample: Sample, shown: ShownTerm, value: Range, real_ms: list[float]
    ) -> None:
        self._compared[f"{what}s"].add(shown.token)
        if not any(value.low - TOLERANCE_MS <= ms <= value.high + TOLERANCE_MS for ms in real_ms):
            self._note(what, sample.view, shown.token, f"{shown}, but it was {real_ms[0]:.0f}")

    def _compare_leader(self, sample: Sample) -> None:
        """A dead leader is shown until its session ends, and a new one just before it starts."""
        if sample.leader is None:
            return
        early_ms, late_ms = sample.asked_ms - FAILOVER_MS, sample.answered_ms
        for term in self._truth.terms:
            if term.began_ms <= early_ms and late_ms <= term.ended_ms and term.candidate != sample.leader:
                self._note(Mismatch.LEADER, sample.view, term.token, f"{sample.leader} during {term}")

    def _compare_health(self, sample: Sample, causes: Collection[str]) -> None:
        if not self._truth.is_quiet(sample.asked_ms - FAILOVER_MS, sample.answered_ms + TOLERANCE_MS):
            return
        self._samples["without work"] += 1
        if sample.healthy:
            self._note(Mismatch.HEALTHY, sample.view, None, f"{sample.leader} at {sample.asked_ms:.0f}")
        if sample.view == "why" and not sample.statements.keys() & causes:
            self._note(Mismatch.CAUSE, sample.view, None, f"none of {sorted(causes)} in {sample.statements}")

    def _note(self, mismatch: Mismatch, view: str, key: object, text: str) -> None:
        self._found.setdefault((mismatch, view, key), text)
