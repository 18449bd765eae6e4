"""Where MinIO and SeaweedFS agree about a request, Atoll does the same, or `deliberate.TABLE` says why not."""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache

import pytest

from tests.support.backup.drills import site
from tests.support.importing.other_stores import minio, seaweedfs
from tests.support.s3.comparison import Account
from tests.support.s3.differential.deliberate import TABLE
from tests.support.s3.differential.outcomes import Store, differences
from tests.support.s3.differential.requests import OPERATIONS
from tests.support.s3.operations import by_state

pytestmark = pytest.mark.outside
PATTERNS = [pattern for reason in TABLE for pattern in reason.patterns]
Compare = Callable[[str], list[str]]


@pytest.fixture(scope="module")
def compare(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Compare]:
    """Operation -> a line for each difference."""
    home = tmp_path_factory.mktemp("stores")
    with minio(home / "minio") as first, seaweedfs(home / "weed") as second, site(home / "atoll") as world:
        atoll = Account(world.place(0).s3_url, *world.credentials)
        stores = [Store(account) for account in (atoll, first, second)]

        @cache
        def lines(operation: str) -> list[str]:
            with ThreadPoolExecutor() as pool:
                ours, *theirs = pool.map(lambda store: store.outcomes(operation), stores)
            status = ours["plain"]["status"]
            is_covered = status < "300" or (status == "404" and operation in by_state()["unset"])
            assert is_covered, f"{operation} needs a valid request in requests.py: {ours['plain']}"
            return [
                f"{operation}: {variation}: {difference}"
                for variation, outcome in ours.items()
                for difference in differences(outcome, *(other[variation] for other in theirs))
            ]

        yield lines


@pytest.mark.parametrize("operation", OPERATIONS)
def test_atoll_does_what_both_others_do(compare: Compare, operation: str) -> None:
    """Goal: each difference in status, fields or effect has a reason."""
    unexplained = [
        line for line in compare(operation) if not any(re.match(pattern, line) for pattern in PATTERNS)
    ]
    assert not unexplained, "\n".join(unexplained)


def test_no_reason_is_stale(compare: Compare) -> None:
    """Goal: each pattern of the table still explains a difference."""
    lines = [line for operation in OPERATIONS for line in compare(operation)]
    assert [pattern for pattern in PATTERNS if not any(re.match(pattern, line) for line in lines)] == []
