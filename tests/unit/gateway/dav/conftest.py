from contextlib import closing

import pytest

from tests.support.dav.inside import InsideDav


@pytest.fixture
def dav():
    with closing(InsideDav()) as cluster:
        yield cluster
