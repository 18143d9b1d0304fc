"""What ``incumbent doctor`` says of an etcd: of each version with a known fault, to an ordinary user, and of one that is ill."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from incumbent.engines import registry
from incumbent.engines.etcd.versions import KNOWN, findings_of, may_read_stale, version_of
from incumbent.engines.examination import Examination, Severity
from incumbent.errors import EngineUnavailable, NotAllowed, ProtocolViolation
from tests.engines.etcd.engines import enable_logins, engine_on
from tests.engines.etcd.service import EtcdService, serving
from tests.engines.etcd.test_lost_answers import answering, reply
from tests.servers.etcd import VERSIONS

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "doctor.md"


def codes(examination: Examination) -> set[str]:
    return {finding.code for finding in examination.findings}


@pytest.mark.parametrize(
    ("code", "hit", "mended"),
    [
        ("etcd-too-old", "3.3.27", "3.4.0"),
        ("etcd-inconsistent", "3.5.0 3.5.2", "3.4.20 3.5.3 3.6.0"),
        ("etcd-forgetful", "3.4.20 3.5.0 3.5.4", "3.4.21 3.5.5 3.6.0"),
        ("etcd-cancelled-reads", "3.5.0 3.5.6", "3.4.23 3.5.7 3.6.0"),
        ("etcd-stale-reads", "3.4.41 3.5.0 3.5.27 3.6.0-rc.1 3.6.8", "3.4.42 3.5.28 3.6.9 3.7.0"),
        ("etcd-early-revoke", "3.4.30 3.5.12", "3.4.31 3.5.13 3.6.0"),
        ("etcd-deposed-renewal", "3.4.30 3.5.12", "3.4.31 3.5.13 3.6.0"),
        ("etcd-defragmenting", "3.4.37 3.5.22 3.6.4", "3.4.38 3.5.23 3.6.5 3.7.4"),
        ("etcd-lost-wakeups", "3.4.35 3.5.17", "3.4.36 3.5.18 3.6.0"),
        ("etcd-learners", "3.5.0 3.5.25", "3.4.23 3.5.26 3.6.0"),
    ],
)
def test_each_version_is_told_what_is_wrong_with_it(code: str, hit: str, mended: str) -> None:
    def found(version: str) -> set[str]:
        return {finding.code for finding in findings_of(version_of(version), alone=True)}

    assert [code in found(version) for version in hit.split()] == [True] * len(hit.split())
    assert [code in found(version) for version in mended.split()] == [False] * len(mended.split())
    assert (
        f"| `{code}` | {next(known.severity.value for known in KNOWN if known.code == code)} |"
        in PAGE.read_text()
    )


def test_what_a_single_member_forgets_does_not_touch_three() -> None:
    assert "etcd-forgetful" not in {finding.code for finding in findings_of((3, 5, 4), alone=False)}
    with pytest.raises(ProtocolViolation):
        version_of("latest")


def test_a_member_that_does_not_say_its_version_is_not_trusted_with_reads() -> None:
    assert [may_read_stale(said) for said in ("", "latest", "3.5.27+k3s1", "3.6.0-rc.1")] == [True] * 4
    assert [may_read_stale(said) for said in ("3.5.28-k3s1", "3.7.4")] == [False] * 2


async def test_an_etcd_that_is_too_old_is_told_by_its_version() -> None:
    """It has none of the paths that everything else is asked at."""
    old = reply("200 OK", b'{"etcdserver":"3.3.27","etcdcluster":"3.3.0"}')
    async with answering(old, reply("404 Not Found", b"404 page not found\n")) as port:
        examination = await registry.examine(f"etcd://127.0.0.1:{port}?timeout=0.5")
        assert examination.server == "etcd 3.3.27"
        assert "etcd-too-old" in codes(examination)
    with pytest.raises(EngineUnavailable):
        await registry.examine("etcd://127.0.0.1:1?timeout=0.3")


@pytest.fixture(scope="module", params=VERSIONS)
def service(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdService]:
    with serving(tmp_path_factory.mktemp("etcd"), 1, "--bcrypt-cost", "4", version=request.param) as running:
        yield running


@pytest.mark.slow
async def test_the_doctor_knows_its_etcd(service: EtcdService) -> None:
    """First without logins, then as an ordinary user, and then it holds itself for corrupt."""
    examination = await registry.examine(service.url())
    assert examination.server.startswith("etcd 3.")
    assert examination.server.endswith(", 1 member")
    assert (examination.ttl_min_s, examination.ttl_step_s) == (1.0, 1.0)
    assert examination.clock.startswith("monotonic")
    version = examination.server.split()[1].rstrip(",")
    known = {finding.code for finding in findings_of(version_of(version), alone=True)}
    assert codes(examination) == {"etcd-one-member", "etcd-open"} | known
    with_login = await registry.examine(service.url().replace("etcd://", "etcd://a:hush@"))
    assert "etcd-login-useless" in codes(with_login)

    enable_logins(service, "hush")
    url = service.url(path="/t").replace("etcd://", "etcd://app:hush@")
    examination = await registry.examine(url)
    assert version in examination.server
    assert examination.ttl_min_s == 1.0
    assert known <= codes(examination) <= {"etcd-one-member"} | known
    with pytest.raises(NotAllowed, match="credentials"):
        await registry.examine(url.replace("hush", "wrong"))

    async with engine_on(url.replace("app:hush", "root:root")) as operator:
        status = await operator._gateway.ask("/v3/maintenance/status", {}, timeout_s=5.0)
        alarm = {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": status["header"]["member_id"]}
        await operator._gateway.ask("/v3/maintenance/alarm", alarm, timeout_s=5.0)
    assert "etcd-corrupt" in codes(await registry.examine(url))


@pytest.mark.slow
async def test_the_doctor_sees_that_nobody_leads(tmp_path: Path) -> None:
    """Two of three members are dead: which two, too."""
    with serving(tmp_path, 3) as service:
        for name in ("m1", "m2"):
            service.server.kill(name)
        examination = await registry.examine(service.url(path="?timeout=1"))
        faults = {finding.code for finding in examination.findings if finding.severity is Severity.FAULT}
        assert {"etcd-no-leader"} <= faults
        (silent,) = [finding for finding in examination.findings if finding.code == "etcd-silent-endpoint"]
        assert str(service.server.clients["m1"][1]) in silent.words
        assert str(service.server.clients["m0"][1]) not in silent.words
