import pytest

from tests.servers import browser as browsers


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with browsers.launched(tmp_path_factory.mktemp("browser")) as launched:
        yield launched
