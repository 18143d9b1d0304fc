"""The comparison of the protocols prints every case for every protocol."""

import pytest

from incumbent.consensus.protocols import PROTOCOLS
from tests.benches.scripts import printed


@pytest.mark.slow
def test_every_protocol_stands_beside_the_first() -> None:
    report = printed("bench.cluster.protocols", "--trials", "2", "--voters", "3")
    cases = {(case["what"], case["protocol"]): case for case in report["cases"]}
    whats = dict.fromkeys(what for what, _ in cases)
    assert len(whats) == 5
    assert set(cases) == {(what, protocol) for what in whats for protocol in PROTOCOLS}
    for protocol in PROTOCOLS:
        killed, silent = cases["leader killed", protocol], cases["leader silent", protocol]
        assert killed["p50_ms"] < silent["p50_ms"], "a closed connection tells sooner than a timeout"
        assert cases["a write", protocol]["fsyncs"] >= 2, "a majority has it on disk"
