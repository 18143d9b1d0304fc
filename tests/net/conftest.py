import pytest

from tests.net.resolvers import fake_resolver


@pytest.fixture
def dns():
    with fake_resolver() as fake:
        yield fake
