"""Testing tools: the conformance suite for engines, and a fake of the Kubernetes Lease API."""

from incumbent.engines.conformance import (
    CHECKS,
    Check,
    EngineHarness,
    Lab,
    NotConforming,
    Service,
    check_engine,
    run_check,
)

__all__ = [
    "CHECKS",
    "Check",
    "EngineHarness",
    "Lab",
    "NotConforming",
    "Service",
    "check_engine",
    "run_check",
]
