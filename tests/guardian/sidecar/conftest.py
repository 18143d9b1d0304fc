import pytest

from tests.guardian.sidecar.pod import Pod


@pytest.fixture
def pod(tmp_path):
    """The local engine doesn't notice a death in another PID namespace by itself."""
    with Pod(f"local://{tmp_path}/engine", tmp_path) as pod:
        yield pod
