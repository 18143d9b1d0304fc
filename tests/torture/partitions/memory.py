"""Checks that the brokers' memory is bounded, and does not grow in a process that keeps running."""

from pathlib import Path
from statistics import median

PEAK_MIB_MAX = 150
GROWTH_MIB_MAX = 8
SAMPLES_MIN = 600
"""Two minutes. A shorter life is mostly warm-up."""


class MemoryWatch:
    def __init__(self):
        self.peak_mib = 0.0
        self.steady = []  # resident MiB of the broker that is no longer killed

    def sample(self, pid, *, is_steady):
        fields = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        if "VmRSS" in fields:  # else it has just exited
            resident, peak = (int(fields[name].split()[0]) / 1024 for name in ("VmRSS", "VmHWM"))
            self.peak_mib = max(self.peak_mib, peak)
            if is_steady:
                self.steady.append(resident)

    def quarters(self):
        """The median of each quarter of the steady samples; none if they are too few."""
        if len(self.steady) < SAMPLES_MIN:
            return []
        size = len(self.steady) // 4
        return [round(median(self.steady[at * size : (at + 1) * size]), 1) for at in range(4)]

    def problems(self):
        found = [f"a broker used {self.peak_mib:.0f} MiB"] if self.peak_mib > PEAK_MIB_MAX else []
        quarters = self.quarters()
        if quarters and quarters[-1] - quarters[1] > GROWTH_MIB_MAX:  # the first quarter is warm-up
            found.append(f"a broker's memory grew: {quarters} MiB")
        return found
