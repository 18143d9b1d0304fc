import pytest

from tests.guardian.sidecar.pod import Pod


@pytest.fixture
def pod(tmp_path):
    """Without the option, the engine would notice a death by itself."""
    with Pod(f"local://{tmp_path}/engine?detect_death=no", tmp_path) as pod:
        yield pod
