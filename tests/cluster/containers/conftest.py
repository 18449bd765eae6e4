from collections.abc import Iterator

import pytest

from tests.support.deploy import containers


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[containers.Engine]:
    with containers.engine(tmp_path_factory.mktemp("engine")) as made:
        yield made
